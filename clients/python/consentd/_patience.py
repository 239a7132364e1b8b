"""The memory of slow answers, during which a client with fallbacks doesn't cut attempts short."""

import time

_DURATION = 5  # seconds

# A pool with both fast and slow answers must not lose its slow ones. After this many fast answers
# in a row, a caller loses at most about 4 % of any random mix.
_FAST_ANSWERS = 8


class Patience:
    """Patience begins with a slow check, and ends after some time or a run of fast answers.

    It takes no lock, because a lost count is harmless.
    """

    def __init__(self) -> None:
        self._until = 0.0
        self._fast_answers_left = 0

    def is_active(self) -> bool:
        return self._fast_answers_left > 0 and time.monotonic() < self._until

    def note(self, is_slow: bool) -> None:
        if is_slow:
            self._until = time.monotonic() + _DURATION
            self._fast_answers_left = _FAST_ANSWERS
        elif self._fast_answers_left > 0:
            self._fast_answers_left -= 1

    def end(self) -> None:
        self._fast_answers_left = 0
