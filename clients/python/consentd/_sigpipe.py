"""Writes that raise no SIGPIPE if the server has closed the socket.

Python ignores the signal, but many scripts restore its default action, which kills the process.
"""

import signal
import socket
import ssl
from collections.abc import Callable


def send_flags(sock: socket.socket) -> int:
    """Returns the flags for send. A TLS socket accepts none."""
    return 0 if isinstance(sock, ssl.SSLSocket) else int(getattr(socket, "MSG_NOSIGNAL", 0))


def write_quietly(write: Callable[[bytes], None], data: bytes) -> None:
    """Calls the write method of an asyncio transport, which has no flags."""
    if not hasattr(signal, "SIGPIPE") or signal.getsignal(signal.SIGPIPE) == signal.SIG_IGN:
        write(data)
        return

    mask = signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGPIPE])
    try:
        write(data)
    finally:
        if signal.SIGPIPE in signal.sigpending():
            signal.sigwait([signal.SIGPIPE])
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)
