"""Prints a Redis database as commands, one JSON array per line. Each character stands for one byte."""

import json
import socket
import sys

server = socket.create_connection(("127.0.0.1", int(sys.argv[1]))).makefile("rwb")


def read():
    line = server.readline().decode().strip()
    kind, value = line[0], line[1:]
    if kind == "*":
        return [read() for _ in range(int(value))]
    if kind == "$":
        return server.read(int(value) + 2)[:-2].decode("latin-1")
    assert kind in "+:", line
    return value


def ask(*words):
    server.write(f"*{len(words)}\r\n".encode())
    for word in words:
        server.write(f"${len(word)}\r\n{word}\r\n".encode("latin-1"))
    server.flush()
    return read()


def commands(key):
    kind = ask("TYPE", key)
    if kind == "string":
        yield ["SET", key, ask("GET", key)]
    elif kind == "hash":
        items = ask("HGETALL", key)
        for field, value in sorted(zip(items[::2], items[1::2])):
            yield ["HSET", key, field, value]
    elif kind == "zset":
        items = ask("ZRANGE", key, "0", "-1", "WITHSCORES")
        for member, score in zip(items[::2], items[1::2]):
            yield ["ZADD", key, score, member]
    elif kind == "stream":
        for entry, fields in ask("XRANGE", key, "-", "+"):
            yield ["XADD", key, entry, *fields]
    else:
        sys.exit(f"cannot dump {key}, which is a {kind}")
    if (ttl := ask("PTTL", key)) != "-1":
        yield ["PEXPIRE", key, ttl]


for key in sorted(ask("KEYS", "*")):
    for command in commands(key):
        print(json.dumps(command))
