"""Allows only what both its own table and consentd allow. See docs/comparing.md."""

import os

from consentd import Consentd

URL: str = os.environ.get("CONSENTD_URL", "http://127.0.0.1:7436")

# The application's own table says who gets personalized ads.
table: dict[str, bool] = {
    "visitor-1": True, "visitor-2": True, "visitor-3": True, "visitor-4": False}
consentd: Consentd = Consentd(URL)


def allowed(visitor: str) -> bool:
    own = table.get(visitor, False)
    consentd.compare(visitor, "ad_personalization", own)
    return own and consentd.allowed(visitor, "ad_personalization")


for visitor in table:
    print(visitor, "gets", "a personalized ad" if allowed(visitor) else "a contextual ad")
