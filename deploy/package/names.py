"""A name server that resolves every name to the loopback address."""

import socket

server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
server.bind(("127.0.0.1", 53))
while True:
    question, client = server.recvfrom(512)
    known = question.endswith(b"\0\1\0\1")
    answer = b"\xc0\x0c\0\1\0\1\0\0\0\5\0\4\x7f\0\0\1" if known else b""
    server.sendto(question[:2] + b"\x81\x80\0\1\0" + bytes([known]) + b"\0\0\0\0" + question[12:] + answer, client)
