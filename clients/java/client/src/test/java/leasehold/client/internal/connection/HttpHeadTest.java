package leasehold.client.internal.connection;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.io.ByteArrayInputStream;
import java.io.IOException;
import org.junit.jupiter.api.Test;

class HttpHeadTest {
    private static String parse(String text) throws IOException {
        var in = new ByteArrayInputStream(text.getBytes(UTF_8));
        var head = HttpHead.read(in);
        return head.status() + " " + head.readBody(in) + (head.isReusable() ? " reusable" : "");
    }

    @Test
    void unusualResponsesAreParsed() throws Exception {
        var folded = "HTTP/1.1 200 OK\r\nContent-Length: x\r\nTRANSFER-ENCODING:\r\n Chunked\r\n\r\n";
        assertEquals("200 {} reusable", parse(folded + "2\t;x=y\r\n{}\r\n0\r\nX: y\r\n\r\n"));
        assertEquals("200 {} reusable", parse("\r\nHTTP/1.1 100 Continue\n\nHTTP/1.1 200\nContent-Length: 2, 2\n\n{}"));
        assertEquals("204  reusable", parse("HTTP/1.1 204 No Content\r\n\r\n"));
        assertEquals("200 {}", parse("HTTP/1.0 200 OK\r\nContent-Length: 2\r\n\r\n{}"));
    }

    @Test
    void oversizedBodyIsRejected() {
        var error = assertThrows(IOException.class, () -> parse("HTTP/1.1 200 OK\r\nContent-Length: 99999999\r\n\r\n"));
        assertEquals("the response has an invalid length: 99999999", error.getMessage());
    }
}
