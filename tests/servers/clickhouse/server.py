"""Runs `clickhouse-local` from chDB's library until it is killed. Usage: server.py LIBRARY OPTION..."""

import ctypes
import sys

# The listener lives only as long as the queries run, so the second one never ends.
QUERIES = (
    "SYSTEM START LISTEN HTTP; SELECT sleep(3) FROM system.zeros SETTINGS max_block_size = 1 FORMAT Null"
)


def main(library: str, *options: str) -> None:
    chdb = ctypes.CDLL(library)
    run = ctypes.CFUNCTYPE(ctypes.c_void_p, ctypes.c_int, ctypes.c_void_p)(("chdb_query_cmdline", chdb))
    error_of = ctypes.CFUNCTYPE(ctypes.c_char_p, ctypes.c_void_p)(("chdb_result_error", chdb))
    arguments = [argument.encode() for argument in ("clickhouse", *options, "--query", QUERIES)]
    error = error_of(run(len(arguments), (ctypes.c_char_p * len(arguments))(*arguments)))
    sys.exit(error and error.decode())


if __name__ == "__main__":
    main(*sys.argv[1:])
