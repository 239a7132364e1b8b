"""The pages of a shop on which people say yes or no to its mails. README.md describes them."""

import hashlib
import hmac
import json
import os
import re
import sqlite3
import sys
import threading
import time
import traceback
import urllib.error
import urllib.request
import uuid
from datetime import datetime, timezone
from email.message import EmailMessage
from email.policy import SMTP
from html import escape
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, urlsplit

CONSENTD, SHOP = os.environ["CONSENTD_URL"], os.environ["SHOP_URL"]
SECRET = os.environ["SHOP_SECRET"].encode() or sys.exit("SHOP_SECRET is empty")
NOTICE = 1  # the version of the privacy notice that the forms link to
BOXES = {"newsletter/email": "Offers and news", "invitations/email": "Invitations to events"}
SIGN_UP = """<input name=address type=email required>
<label><input name=news type=checkbox required> Send me offers and news</label>"""
BUTTONS = {"": "Sign up", "confirm": "Yes, send me offers and news",
           "unsubscribe": "Send me no more offers and news", "preferences": "Save"}
Fields = dict[str, list[str]]

http = urllib.request.build_opener(urllib.request.ProxyHandler({}))
database = sqlite3.connect("forms.db", check_same_thread=False, isolation_level=None)
database.execute("CREATE TABLE IF NOT EXISTS forms (id TEXT PRIMARY KEY, address, fields, at)")
database.execute("""CREATE TABLE IF NOT EXISTS undelivered
    (number INTEGER PRIMARY KEY AUTOINCREMENT, address, message)""")
stored = threading.Event()  # there is a new opt-out to deliver
delivering = threading.Lock()  # no opt-out may be in flight while a later consent is sent


class BadRequest(Exception):
    """The text says what the person has to change."""


class Refused(Exception):
    """consentd has rejected a request."""

    def __init__(self, status: dict[str, Any]) -> None:
        super().__init__(status["message"])
        self.reasons = {detail.get("reason") for detail in status["details"]}


def call(path: str, message: dict[str, Any]) -> Any:
    """Returns consentd's reply. An exception means that there is none."""
    headers = {"Content-Type": "application/json"}
    if token_file := os.getenv("CONSENTD_TOKEN_FILE"):
        headers["Authorization"] = "Bearer " + Path(token_file).read_text().strip()
    request = urllib.request.Request(CONSENTD + path, json.dumps(message).encode(), headers)
    try:
        with http.open(request, timeout=10) as reply:
            return json.load(reply)
    except urllib.error.HTTPError as error:
        if error.code == 429 or error.code >= 500:  # a later call may succeed
            raise
        raise Refused(json.load(error)) from error


def check(address: str, permissions: list[str]) -> dict[str, bool]:
    """Returns whether each permission is allowed, after all events that were recorded so far."""
    select = "SELECT message FROM undelivered WHERE address = ?"
    rows = database.execute(select, [address]).fetchall()  # before consentd gets more of them
    denied = [name for [message] in rows for name in json.loads(message)["refused"]]
    question = {"subject": address, "permissions": permissions,
                "consistency": {"fully_consistent": True}}
    allowed = {}
    for result in call("/v1/check", question)["results"]:
        if "answer" not in result:
            raise Refused(result["status"])
        name = result["permission"]
        allowed[name] = result["answer"]["allowed"] and name not in denied
    return allowed


def now() -> str:
    return datetime.now(timezone.utc).isoformat()


def store_form(address: str, source: str, fields: Fields) -> tuple[str, dict[str, Any]]:
    """Stores a submission as the proof. Returns its id, and its request without the choices."""
    form = str(uuid.uuid4())  # a repeated reference would repeat the earlier consent
    values = form, address, json.dumps(fields), time.time()
    database.execute("INSERT INTO forms (id, address, fields, at) VALUES (?, ?, ?, ?)", values)
    evidence = {"notice_version": NOTICE, "method": "METHOD_WEB_FORM", "source": source,
                "reference": f"forms/{form}"}
    return form, {"subject": address, "submitted_at": now(), "evidence": evidence}


def record_form(message: dict[str, Any]) -> None:
    """Records a form's choices. An exception means that they may not be recorded."""
    try:
        call("/v1/forms", message)
    except Refused as error:
        # After these errors, the choices are recorded, but one of them isn't in effect. A page must
        # not say so, because anybody can enter another person's address.
        if not error.reasons & {"NO_EFFECT", "UNCOVERED"}:
            raise
        traceback.print_exc()


def refuse(address: str, permissions: list[str], source: str, fields: Fields) -> None:
    """Stores an opt-out, which applies at once. Mail programs send it once, and show no error."""
    _, message = store_form(address, source, fields)
    insert = "INSERT INTO undelivered (address, message) VALUES (?, ?)"
    database.execute(insert, [address, json.dumps(message | {"refused": permissions})])
    stored.set()


def deliver_opt_outs(address: str) -> None:
    """Records the stored opt-outs of an address. An opt-out that fails stays stored."""
    select = "SELECT number, message FROM undelivered WHERE address = ? ORDER BY number"
    rejection = None
    with delivering:
        for number, message in database.execute(select, [address]).fetchall():
            try:
                record_form(json.loads(message))
            except Refused as error:  # it mustn't delay the other opt-outs
                rejection = error
                continue
            database.execute("DELETE FROM undelivered WHERE number = ?", [number])
    if rejection:
        raise rejection


def deliver() -> None:
    """Records each stored opt-out with consentd, also those from before a restart of the shop."""
    while True:
        stored.clear()
        try:
            select = "SELECT DISTINCT address FROM undelivered"
            for [address] in database.execute(select).fetchall():
                try:
                    deliver_opt_outs(address)
                except Refused:  # continue with the other addresses
                    traceback.print_exc()
        except Exception:  # mostly, consentd doesn't answer
            traceback.print_exc()
        stored.wait(1)


def grant(address: str, permissions: list[str], source: str, fields: Fields) -> str:
    """Records a consent, with the stored form as its proof. Returns the id of the form."""
    deliver_opt_outs(address)  # an earlier opt-out that arrived later would cancel the consent

    form, message = store_form(address, source, fields)
    record_form(message | {"granted": permissions})
    return form


def confirm(address: str, permissions: list[str], form: str) -> None:
    """Confirms this form alone: anybody may have sent another one with the same address."""
    call("/v1/events", {"events": [{
        "subject": address, "kind": "EVENT_KIND_CONFIRMED", "scope": {"permissions": permissions},
        "evidence": {"method": "METHOD_EMAIL", "reference": f"forms/{form}"},
        "occurred_at": now(), "stamped": True}]})  # it may arrive after a later opt-out


def link(page: str, form: str) -> str:
    """Returns a link for the person who reads the mails to the address in a form."""
    signature = hmac.new(SECRET, f"{page}/{form}".encode(), hashlib.sha256).hexdigest()
    return f"{SHOP}/{page}/{form}/{signature}"


def send(address: str, subject: str, text: str, **headers: str) -> None:
    mail = EmailMessage(SMTP.clone(max_line_length=998))  # folding would break the links
    mail["To"], mail["Subject"] = address, subject
    for name, value in headers.items():
        mail[name.replace("_", "-")] = value
    mail.set_content(text)
    Path(f"{time.time_ns()}.eml").write_bytes(bytes(mail))  # a real shop sends it


def boxes(address: str) -> str:
    """Returns a box for each permission, and the names of those that are ticked already."""
    page = f"<p>Mails to {escape(address)}"
    for name, on in check(address, list(BOXES)).items():
        page += f'<p><label><input type=checkbox name=on value="{name}"{" checked" if on else ""}>'
        page += f" {BOXES[name]}</label>"
        page += f'<input type=hidden name=was_on value="{name}">' if on else ""
    return page


def save(address: str, fields: Fields) -> None:
    off = [name for name in BOXES if name not in fields.get("on", [])]
    ticked = [name for name in BOXES if name not in off + fields.get("was_on", [])]
    if off:  # also the boxes that were off before, or a later sale would allow these mails
        refuse(address, off, "preferences", fields)
    if ticked:  # by the person, and not by the page
        form = grant(address, ticked, "preferences", fields)
        confirm(address, ticked, form)  # the link to the page came by mail


def show(page: str, address: str) -> str:
    """Returns a form. Nothing is recorded here, because mail scanners open every link."""
    contents = boxes(address) if page == "preferences" else SIGN_UP if page == "" else ""
    return f"<form method=post>{contents}<p><button>{BUTTONS[page]}</button></form>"


def submit(page: str, form: str, address: str, fields: Fields) -> str:
    """Records what a form says. Mail programs send the one for unsubscribing by themselves."""
    if page == "":
        [address] = fields.get("address", [""])
        if "news" not in fields or not re.fullmatch(r"[^\s@,;<>]+@[^\s@,;<>]+", address):
            raise BadRequest("Please give your address, and tick the box.")
        form = grant(address, ["newsletter/email"], "sign-up", fields)
        send(address, "Please confirm", f"Offers and news for you? {link('confirm', form)}")
        return "Please open the link in our mail."
    if page == "confirm":
        confirm(address, ["newsletter/email"], form)
        if not check(address, ["newsletter/email"])["newsletter/email"]:  # unsubscribed since
            raise BadRequest("This link is no longer valid. Please sign up again.")
        send(address, "Welcome", f"Your preferences: {link('preferences', form)}",
             List_Unsubscribe=f"<{link('unsubscribe', form)}>",
             List_Unsubscribe_Post="List-Unsubscribe=One-Click")
        return "Welcome!"
    if page == "unsubscribe":
        refuse(address, ["newsletter/email"], "unsubscribe", fields)
        return "You get no more offers and news."
    save(address, fields)
    try:
        return "Saved. These are your settings now:" + show(page, address)
    except OSError:  # consentd is away, and will get the opt-out later
        return "Saved. You can see your settings here again in a moment."


class Pages(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.answer(None)

    def do_POST(self) -> None:
        length = min(int(self.headers["Content-Length"] or 0), 1 << 16)
        self.answer(parse_qs(self.rfile.read(length).decode(errors="replace")))

    def answer(self, fields: Fields | None) -> None:
        try:
            page, form, address = self.open_link()
            status = 200
            body = show(page, address) if fields is None else submit(page, form, address, fields)
        except BadRequest as error:
            status, body = 400, escape(str(error))
        except Refused as error:
            traceback.print_exc()
            status, body = 500, f"consentd refused this: {escape(str(error))}"
        except Exception:  # perhaps nothing was recorded
            traceback.print_exc()
            status, body = 503, "That didn't work. Please try again in a moment."
        self.send_response(status)
        self.send_header("Content-Type", "text/html; charset=utf-8")
        self.send_header("Referrer-Policy", "no-referrer")  # the address of a page is its key
        self.end_headers()
        self.wfile.write(f"<!doctype html><title>Shop</title><p>{body}".encode())

    def open_link(self) -> tuple[str, str, str]:
        """Returns the page, the form and its address, if the link is one of this shop."""
        path = urlsplit(self.path).path
        if path == "/":
            return "", "", ""
        page, form = (path.split("/") + [""])[1:3]
        if not hmac.compare_digest(link(page, form).encode(), (SHOP + path).encode()):
            raise BadRequest("This link isn't complete.")
        select = "SELECT address FROM forms WHERE id = ?"
        [address] = database.execute(select, [form]).fetchone()
        return page, form, address


if __name__ == "__main__":
    threading.Thread(target=deliver, daemon=True).start()
    url = urlsplit(SHOP)
    ThreadingHTTPServer((url.hostname or "127.0.0.1", url.port or 80), Pages).serve_forever()
