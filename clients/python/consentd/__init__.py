"""Client for consentd: checks permissions and records events. See README.md for examples."""

from ._aio import AsyncConsentd
from ._calls import Evidence, Kind, Method, Signals
from ._deletions import Deletion
from ._form import FormError
from ._http import Consentd
from ._outbox import StoredForm, encode_form, pending_choices
from ._reasons import ALLOWING_REASONS
from ._replies import Answer, Answers, ConsentdError, Difference

__all__ = [
    "ALLOWING_REASONS", "Answer", "Answers", "AsyncConsentd", "Consentd", "ConsentdError",
    "Deletion", "Difference", "Evidence", "FormError", "Kind", "Method", "Signals", "StoredForm",
    "encode_form", "pending_choices"]

for _public in (
    Answer, Answers, AsyncConsentd, Consentd, ConsentdError, Deletion, Difference, Evidence,
    FormError, Signals,
):
    _public.__module__ = __name__  # for tracebacks and pickles
