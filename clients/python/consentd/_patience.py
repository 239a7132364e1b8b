"""The memory of slow answers, during which a client with fallbacks doesn't cut attempts short."""

import time

_DURATION = 5  # seconds
_FAST_ANSWERS = 8  # in a row, which suggest that the servers have recovered


class Patience:
    """Patience begins with a slow check, and ends after some time or a run of fast answers.

    If a slow check follows such a run within that time, the answers are mixed, like a sidecar's
    cache hits and misses. Then only time ends the patience.

    It takes no lock, because a lost count is harmless.
    """

    def __init__(self) -> None:
        self._until = 0.0
        self._fast_answers_left = 0
        self._is_mixed = False

    def is_active(self) -> bool:
        return (self._is_mixed or self._fast_answers_left > 0) and time.monotonic() < self._until

    def note(self, is_slow: bool) -> None:
        if is_slow:
            now = time.monotonic()
            self._is_mixed = now < self._until and (self._is_mixed or self._fast_answers_left <= 0)
            self._until = now + _DURATION
            self._fast_answers_left = _FAST_ANSWERS
        elif self._fast_answers_left > 0:
            self._fast_answers_left -= 1

    def end(self) -> None:
        self._until = 0.0
