"""Delivers alerts by webhook, mail or command. No error quotes a URL or arguments.

(M1) Programs run in transient units, outside keel's sandbox, in which no mail server would work.
(M2) Processes that sendmail leaves behind keep running: some servers deliver after it exits.
(M3) No channel waits for another. DNS, dead addresses or a dribbling answer can outlast a library's
     timeouts; such a thread is abandoned, and ends with the process.
"""

import queue
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence

from keel.errors import AlertFailed, DeadlinePassed, ProcFailed
from keel.mesh.node.launcher import command_line, is_missing_program
from keel.ports import Processes

SENDMAIL = "/usr/sbin/sendmail"
"""Provided by every mail server in Debian, also by those that listen on no port."""


CONNECT_SECONDS = 8.0  # per address of the host: the fourth SYN is sent after seven seconds
_REASON_SECONDS = 1.0  # added to a channel's own timeout, so that it can report its own reason

MAIL_SERVER = "mail needs a mail server, such as dma: `apt install dma`"

Launcher = Callable[[Sequence[str], float, bool], Sequence[str]]
"""Wraps an argv, given its timeout and whether its children may outlive it."""
_Ended = tuple[str, AlertFailed | None]


def in_transient_unit(argv: Sequence[str], seconds: float, detaches: bool) -> Sequence[str]:
    options = ("--pipe", *(("--property=KillMode=process",) if detaches else ()))
    return command_line(argv, description="send an alert", seconds=seconds, options=options)


class Notifiers:
    """Each way of sending raises AlertFailed unless the message was accepted."""

    def __init__(
        self, proc: Processes, *, sendmail: str = SENDMAIL, launcher: Launcher = in_transient_unit
    ) -> None:
        self._proc = proc
        self._sendmail = sendmail
        self._launcher = launcher

    def at_once(
        self, sends: Mapping[str, Callable[[], None]], *, timeout_seconds: float
    ) -> Iterator[_Ended]:
        """Run all in parallel; yield each name as it ends or times out, with its error if any."""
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
        import requests  # costs more than most commands take

        headers = {"Content-Type": "application/json"}
        try:  # no Session: it would use proxies, and read the body of a redirect
            answer = requests.adapters.HTTPAdapter().send(
                requests.Request("POST", url, headers, data=document).prepare(),
                timeout=(min(CONNECT_SECONDS, timeout_seconds), timeout_seconds),
                stream=True,
            )
        except requests.exceptions.SSLError as error:
            why = "no TLS with it: this host does not trust its certificate, or it speaks none"
            raise AlertFailed(why) from error
        except requests.ReadTimeout as error:
            raise AlertFailed(_no_answer(timeout_seconds)) from error
        except requests.ConnectionError as error:
            why = "it cannot be reached: see its name and port, and this host's firewall"
            raise AlertFailed(why) from error
        except (requests.RequestException, ValueError) as error:  # urllib3's, for an odd host
            why = f"its URL cannot be asked ({type(error).__name__}): see how it is written"
            raise AlertFailed(why) from error
        if not 200 <= answer.status_code < 300:
            hint = "the fault is on its side"
            if answer.status_code < 400:
                hint = "it sends elsewhere, which is not followed: give the URL that it names"
            elif answer.status_code < 500:
                hint = "see whether its URL is right"
            raise AlertFailed(f"it answered {answer.status_code}: {hint}")

    def mail(self, to: str, subject: str, text: str, *, timeout_seconds: float) -> None:
        from email.message import EmailMessage  # as in `webhook`

        message = EmailMessage()
        message["To"] = to
        message["Subject"] = subject
        message.set_content(text)
        argv = [self._sendmail, "-i", "--", to]
        self._run(argv, message.as_bytes(), timeout_seconds, detaches=True)

    def command(self, argv: Sequence[str], document: bytes, *, timeout_seconds: float) -> None:
        self._run(argv, document, timeout_seconds, detaches=False)

    def _run(
        self, argv: Sequence[str], stdin: bytes, timeout_seconds: float, *, detaches: bool
    ) -> None:
        launched = self._launcher(argv, timeout_seconds, detaches)
        try:
            self._proc.run(launched, stdin=stdin, timeout_seconds=timeout_seconds)
        except ProcFailed as error:
            if is_missing_program(error):
                how = MAIL_SERVER if argv[0] == self._sendmail else "see the path and its rights"
                raise AlertFailed(f"{argv[0]} is missing or cannot be run: {how}") from error
            raise AlertFailed(
                f"{argv[0]} ended with status {error.returncode}: try it by hand"
            ) from error
        except DeadlinePassed as error:
            raise AlertFailed(f"{argv[0]} did not end in {timeout_seconds:.0f} s") from error


def _send(name: str, send: Callable[[], None], ended: queue.SimpleQueue[_Ended]) -> None:
    try:
        send()
    except AlertFailed as error:
        ended.put((name, error))
    else:
        ended.put((name, None))


def _no_answer(timeout_seconds: float) -> str:
    return f"no answer within {timeout_seconds:.0f} s: see whether it runs"
