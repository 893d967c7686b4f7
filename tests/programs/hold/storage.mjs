// An HTTP storage service that rejects a write whose fencing token is below the highest so far.
// It prints its address, and then each write.

import { createServer } from "node:http";

let greatest = 0n;

const server = createServer((request, response) => {
  const token = BigInt(request.headers["fencing-token"]);
  const isLate = token < greatest;
  if (!isLate) greatest = token;
  console.log(`${isLate ? "refused" : "written"} under ${token}`);
  request.resume().on("end", () => response.writeHead(isLate ? 409 : 200).end());
});

server.listen(0, "127.0.0.1", () => console.log(`127.0.0.1:${server.address().port}`));
