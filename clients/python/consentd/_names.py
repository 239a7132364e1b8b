"""Permission names, and ids that were passed in their place."""

import re

from ._replies import ConsentdError

PERMISSION = re.compile(r"[a-z0-9_.-]{1,64}(/[a-z0-9_.-]{1,64})?")


def look_swapped(subject: str, permission: str) -> bool:
    """Returns whether a caller may have passed the permission as the subject."""
    if not PERMISSION.fullmatch(permission):
        return True

    # An id may also be a valid name, so only a channel in the wrong argument shows a swap.
    return "/" in subject and "/" not in permission and bool(PERMISSION.fullmatch(subject))


def without_name(error: ConsentdError) -> ConsentdError:
    """Replaces an error that quotes an unknown permission, which may be a person's id."""
    if error.reason != "UNKNOWN_PERMISSION":
        return error
    return ConsentdError(
        "the policy doesn't declare this permission: check its name, and pass the subject first",
        error.reason)
