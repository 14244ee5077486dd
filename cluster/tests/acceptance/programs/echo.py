"""A gRPC server, or with the argument `call` a worker that keeps calling it and prints each result."""

import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import grpc

CALLS_MAX = 5_000


def serve():
    echo = grpc.unary_unary_rpc_method_handler(lambda request, _: time.sleep(0.2) or request)
    server = grpc.server(ThreadPoolExecutor(16), [grpc.method_handlers_generic_handler("Echo", {"Echo": echo})])
    server.add_insecure_port(f"0.0.0.0:{os.environ['PORT']}")
    server.start()
    server.wait_for_termination()


def call():
    channel = grpc.insecure_channel(os.environ["ECHO_ADDR"], [("grpc.default_authority", os.environ["ECHO_AUTHORITY"])])
    echo = channel.unary_unary("/Echo/Echo")

    def once(_):
        try:
            os.write(1, echo(b"call succeeded\n", timeout=30))
        except grpc.RpcError as error:
            os.write(1, f"call failed: {error.details()}\n".encode())

    list(ThreadPoolExecutor(2).map(once, range(CALLS_MAX)))


if sys.argv[1:] == ["call"]:
    call()
else:
    serve()
