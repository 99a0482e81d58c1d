"""The server and the client of web_grpc.py. Messages are plain bytes, so no code is generated.

    grpc_echo.py serve ADDRESS [KEY CERTIFICATE]
    grpc_echo.py call ADDRESS HOST [CA]"""

import concurrent.futures
import os
import pathlib
import queue
import sys

import grpc

CALL_S_MAX = 10
# The second message is larger than the initial window of HTTP/2.
MESSAGES = [os.urandom(length) for length in (10, 1_500_000, 0, 1_000)]
REPEATS = 3
TRAILER = ("detail-bin", b"\x00\xff")
CODE, DETAILS = grpc.StatusCode.NOT_FOUND, "no such café"


def echo(message, context):
    context.set_trailing_metadata([TRAILER])
    return message


def fail(message, context):
    """Sends one message per byte first. Without a message, the status is in the response's head."""
    yield from (message for _ in message)
    context.set_trailing_metadata([TRAILER])
    context.abort(CODE, DETAILS)


def serve(address, *files):
    methods = {
        "Unary": grpc.unary_unary_rpc_method_handler(echo),
        "Repeat": grpc.unary_stream_rpc_method_handler(lambda message, _: iter([message] * REPEATS)),
        "Join": grpc.stream_unary_rpc_method_handler(lambda messages, _: b"".join(messages)),
        "Chat": grpc.stream_stream_rpc_method_handler(lambda messages, _: messages),
        "Fail": grpc.unary_stream_rpc_method_handler(fail),
    }
    server = grpc.server(concurrent.futures.ThreadPoolExecutor(4),
                         [grpc.method_handlers_generic_handler("Echo", methods)])
    if files:
        pair = [pathlib.Path(file).read_bytes() for file in files]
        server.add_secure_port(address, grpc.ssl_server_credentials([pair]))
    else:
        server.add_insecure_port(address)
    server.start()
    print("listening", flush=True)
    server.wait_for_termination()


def call_unary(channel):
    reply, state = channel.unary_unary("/Echo/Unary").with_call(MESSAGES[1], CALL_S_MAX)
    return reply == MESSAGES[1] and TRAILER in state.trailing_metadata()


def call_server_stream(channel):
    return list(channel.unary_stream("/Echo/Repeat")(MESSAGES[1], CALL_S_MAX)) == [MESSAGES[1]] * REPEATS


def call_client_stream(channel):
    return channel.stream_unary("/Echo/Join")(iter(MESSAGES), CALL_S_MAX) == b"".join(MESSAGES)


def call_both_streams(channel):
    """Each message waits for the previous reply, so a proxy that buffers either direction fails."""
    outgoing, received = queue.Queue(), []
    replies = channel.stream_stream("/Echo/Chat")(iter(outgoing.get, None), CALL_S_MAX)
    try:
        for message in MESSAGES:
            outgoing.put(message)
            received.append(next(replies, None))
    finally:
        outgoing.put(None)
    return [*received, *replies] == MESSAGES


def call_error(channel, message=b""):
    received = []
    try:
        for reply in channel.unary_stream("/Echo/Fail")(message, CALL_S_MAX):
            received.append(reply)
    except grpc.RpcError as error:
        if (error.code(), error.details()) != (CODE, DETAILS):
            raise
        return received == [message] * len(message) and TRAILER in error.trailing_metadata()
    return False


def call_late_error(channel):
    return call_error(channel, b"ab")


def call(address, host, ca=None):
    options, problems = [("grpc.default_authority", host)], []
    if ca:
        credentials = grpc.ssl_channel_credentials(pathlib.Path(ca).read_bytes())
        channel = grpc.secure_channel(address, credentials, [*options, ("grpc.ssl_target_name_override", host)])
    else:
        channel = grpc.insecure_channel(address, options)
    with channel:
        for kind in (call_unary, call_server_stream, call_client_stream, call_both_streams, call_error,
                     call_late_error):
            try:
                if not kind(channel):
                    problems.append(f"{kind.__name__}: messages or trailers differ")
            except grpc.RpcError as error:
                problems.append(f"{kind.__name__}: {error.code().name}, {error.details()}")
    if problems:
        sys.exit(f"error: {'; '.join(problems)}")


if __name__ == "__main__":
    {"serve": serve, "call": call}[sys.argv[1]](*sys.argv[2:])
