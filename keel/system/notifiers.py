"""Delivers alerts by webhook, mail, command or Apprise, and sends the heartbeat.

Invariants:
* Programs run in transient units, because no mail server would work inside keel's sandbox.
* Processes that sendmail leaves behind keep running, because some mail servers deliver the message
  after sendmail exits.
* (M1) No channel waits for another channel. DNS, dead addresses or a very slow response can outlast
  a library's timeouts. The thread of such a channel is abandoned, and ends with the process.
* (M2) No error quotes a URL or a command's arguments, because they may be secret.
* (M3) A mail's subject may quote other programs. It stays one header, and is shown as it was given.
"""

import json
import queue
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path

from keel import VERSION
from keel.mesh.node.launcher import command_line, is_missing_program, why_not_started
from keel.ports import Processes
from keel.ports.alerts import News
from keel.results.errors import AlertFailed, DeadlinePassed, ProcFailed

SENDMAIL = "/usr/sbin/sendmail"
"""Every mail server in Debian provides this program, even a server that listens on no port."""

CERTIFICATES = "/etc/ssl/certs/ca-certificates.crt"
"""The system's trusted certificates. The library from pip has a list of its own."""

APPRISE = ("/usr/bin/python3", "-I", str(Path(__file__).with_name("apprise_program.py")))

CONNECT_SECONDS = 8.0  # for each address of the server; the fourth SYN is sent after 7 s
_REASON_SECONDS = 1.0  # added to a channel's own timeout, so that it can report the cause
_MAX_WORD = 900  # A line of a mail has at most 998 characters.

MAIL_SERVER = "Install a mail server, for example with `apt install dma`"

Launcher = Callable[[Sequence[str], float, bool], Sequence[str]]
"""Wraps a command line. It also takes the timeout, and whether children may outlive the command."""
_Ended = tuple[str, AlertFailed | None]


def in_transient_unit(argv: Sequence[str], seconds: float, detaches: bool) -> Sequence[str]:
    options = ("--pipe", *(("--property=KillMode=process",) if detaches else ()))
    return command_line(argv, description="send an alert", seconds=seconds, options=options)


class Notifiers:
    """Each method that sends an alert raises AlertFailed unless the message was accepted."""

    def __init__(
        self,
        proc: Processes,
        *,
        sendmail: str = SENDMAIL,
        certificates: str = CERTIFICATES,
        launcher: Launcher = in_transient_unit,
    ) -> None:
        self._proc = proc
        self._sendmail = sendmail
        self._certificates = certificates
        self._launcher = launcher

    def at_once(
        self, sends: Mapping[str, Callable[[], None]], *, timeout_seconds: float
    ) -> Iterator[_Ended]:
        """Run each delivery in a thread (M1), and yield its result on completion or timeout."""
        ended: queue.SimpleQueue[_Ended] = queue.SimpleQueue()
        for name, send in sends.items():
            threading.Thread(target=_send, args=(name, send, ended), daemon=True).start()
        deadline = time.monotonic() + timeout_seconds + _REASON_SECONDS
        left = dict.fromkeys(sends)
        while left:
            try:
                name, error = ended.get(timeout=max(0.0, deadline - time.monotonic()))
            except queue.Empty:
                break
            del left[name]
            yield name, error
        for name in left:
            yield name, AlertFailed(_no_answer(timeout_seconds))

    def webhook(self, url: str, document: bytes, *, timeout_seconds: float) -> None:
        self._request("POST", url, document, timeout_seconds)

    def heartbeat(self, url: str, *, timeout_seconds: float) -> None:
        self._request("GET", url, None, timeout_seconds)

    def _request(
        self, method: str, url: str, document: bytes | None, timeout_seconds: float
    ) -> None:
        import ssl  # imported late, because the imports take longer than most commands

        import requests

        headers = {"User-Agent": f"keel/{VERSION}"}
        if document is not None:
            headers["Content-Type"] = "application/json"
        # A Session would use proxies, and would read the body of a redirect.
        adapter = requests.adapters.HTTPAdapter()
        # The library's own context rejects CAs that curl accepts, such as one without a key usage.
        adapter.init_poolmanager(1, 1, ssl_context=ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
        try:
            answer = adapter.send(
                requests.Request(method, url, headers, data=document).prepare(),
                timeout=(min(CONNECT_SECONDS, timeout_seconds), timeout_seconds),
                stream=True,
                verify=self._certificates,
            )
        except requests.exceptions.SSLError as error:
            raise AlertFailed(_why_no_tls(error)) from error
        except requests.ReadTimeout as error:
            raise AlertFailed(_no_answer(timeout_seconds)) from error
        except requests.ConnectionError as error:
            raise AlertFailed(_why_unreachable(error)) from error
        except (requests.RequestException, ValueError) as error:  # urllib3 rejects invalid hosts
            why = f"the request could not be sent ({type(error).__name__}). Check the URL"
            raise AlertFailed(why) from error
        except OSError as error:  # The library's other errors are caught above.
            why = f"{self._certificates} is missing. Run `apt install ca-certificates`"
            raise AlertFailed(why) from error
        if not 200 <= answer.status_code < 300:
            hint = _hint_for(answer.status_code)
            raise AlertFailed(f"the server responded with status {answer.status_code} ({hint})")

    def mail(self, to: str, subject: str, text: str, *, timeout_seconds: float) -> None:
        argv = [self._sendmail, "-i", "--", to]
        self._run(argv, _mail_message(to, subject, text), timeout_seconds, detaches=True)

    def command(self, argv: Sequence[str], document: bytes, *, timeout_seconds: float) -> None:
        self._run(argv, document, timeout_seconds, detaches=False)

    def apprise(
        self, url: str, title: str, body: str, news: News, *, timeout_seconds: float
    ) -> None:
        request = json.dumps({"url": url, "title": title, "body": body, "news": news}).encode()
        launched = self._launcher(APPRISE, timeout_seconds, False)
        try:
            done = self._proc.run(launched, stdin=request, timeout_seconds=timeout_seconds)
        except ProcFailed as error:
            why = why_not_started(error.returncode, error.stderr_tail, "Apprise")
            raise AlertFailed(why or f"Apprise failed with status {error.returncode}") from error
        except DeadlinePassed as error:
            raise AlertFailed(_no_answer(timeout_seconds)) from error
        if done.stdout:
            raise AlertFailed(done.stdout.decode(errors="replace"))

    def _run(
        self, argv: Sequence[str], stdin: bytes, timeout_seconds: float, *, detaches: bool
    ) -> None:
        launched = self._launcher(argv, timeout_seconds, detaches)
        try:
            self._proc.run(launched, stdin=stdin, timeout_seconds=timeout_seconds)
        except ProcFailed as error:
            if is_missing_program(error):
                is_mail = argv[0] == self._sendmail
                fix = MAIL_SERVER if is_mail else "Check the path and the permissions"
                raise AlertFailed(f"{argv[0]} is missing or not executable. {fix}") from error
            if why := why_not_started(error.returncode, error.stderr_tail, argv[0]):
                raise AlertFailed(why) from error
            raise AlertFailed(
                f"{argv[0]} failed with status {error.returncode}."
                " Run the program in a shell to see its output"
            ) from error
        except DeadlinePassed as error:
            raise AlertFailed(f"{argv[0]} timed out after {timeout_seconds:.0f} s") from error


def _mail_message(to: str, subject: str, text: str) -> bytes:
    """Write the two headers without EmailMessage, which decodes any `=?...?=` in a value (M3).

    Depending on Python's version, a decoded line break would start a new header, or raise an error.
    """
    from email.header import Header  # imported late, as in `_request`
    from email.message import EmailMessage

    line = "".join(char if char.isprintable() else " " for char in subject)
    is_foldable = all(len(word) < _MAX_WORD for word in line.split())
    is_plain = line.isascii() and "=?" not in line and is_foldable
    folded = Header(line, "us-ascii" if is_plain else "utf-8", header_name="Subject").encode()
    body = EmailMessage()
    body.set_content(text.encode(errors="replace").decode())
    return f"To: {to}\nSubject: {folded}\n".encode() + body.as_bytes()


def _send(name: str, send: Callable[[], None], ended: queue.SimpleQueue[_Ended]) -> None:
    try:
        send()
    except AlertFailed as error:
        ended.put((name, error))
    else:
        ended.put((name, None))


def _why_no_tls(error: BaseException) -> str:
    if cause := _first_in_chain(error, "verify_message"):
        return f"the server's certificate is not trusted: {cause.removesuffix('.')}"
    return "the TLS handshake failed. Check that the server supports TLS on the URL's port"


def _why_unreachable(error: BaseException) -> str:
    """The kernel and the resolver name a cause. A timeout has none."""
    if cause := _first_in_chain(error, "strerror"):
        return f"the server is unreachable: {cause.lower()}"
    return "the server is unreachable. Check the URL's host and port, and the firewall"


def _first_in_chain(error: BaseException | None, attribute: str) -> str:
    """Find a text of the original error. The errors that wrap it quote the URL (M2)."""
    while error is not None:
        if isinstance(text := getattr(error, attribute, None), str):
            return text
        error = error.__cause__ or error.__context__
    return ""


def _hint_for(status: int) -> str:
    if status < 400:
        return "keel does not follow redirects, so use the final URL"
    if status in (400, 415, 422):
        return "the server expects another format"
    if status == 429:
        return "the server limits the rate of requests"
    return "check the URL" if status < 500 else "check the server's log"


def _no_answer(timeout_seconds: float) -> str:
    return (
        f"the delivery timed out after {timeout_seconds:.0f} s. Check that the receiver is running"
    )
