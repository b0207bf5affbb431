"""Types each line of a file into the search of the built site, and prints the first hits.

A line is a query, optionally followed by ` | ` and the sections that answer it, as in queries.txt.
"""

import json
import re
import sys
import threading
import time
from contextlib import contextmanager
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from tests.conventions.docs_kit import REPOSITORY
from tests.page.chromium import ANSWER_SECONDS, chromium


class QuietHandler(SimpleHTTPRequestHandler):
    def log_message(self, *_):
        pass


@contextmanager
def served_site():
    """The site is below a path, as on GitHub Pages."""
    handler = partial(QuietHandler, directory=REPOSITORY / "build")
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}/site/"
        finally:
            server.shutdown()


def wait_for(observe):
    end = time.monotonic() + ANSWER_SECONDS
    while not (found := observe()):
        assert time.monotonic() < end
        time.sleep(0.02)
    return found


def search(tab, site, words):
    """Return the first three hits, as `page#section`."""

    def enter(text):
        tab.evaluate(f"""{{
            const field = document.querySelector(".md-search__input");
            field.focus();
            field.value = {json.dumps(text)};
            field.dispatchEvent(new KeyboardEvent("keyup"));
        }}""")
        return tab.each(".md-search-result__meta")[0]

    # The field ignores input until the index has loaded.
    wait_for(lambda: enter("") == "Type to start searching")
    wait_for(lambda: "matching" in enter(words))
    links = tab.each(".md-search-result__link", "e.href")[:3]
    return [re.sub(r"^docs/|\.html[^#]*", "", link.removeprefix(site)) for link in links]


def read_queries(path):
    """Return each query with the set of its answers."""
    lines = (line for line in path.read_text().splitlines() if line.strip() and line[0] != "#")
    rows = (line.partition(" | ") for line in lines)
    return [(query, set(answers.split())) for query, _, answers in rows]


def main(path):
    verdicts = []
    with served_site() as site, chromium() as tab:
        tab.open(site)
        for query, answers in read_queries(path):
            hits = search(tab, site, query)
            if answers:
                verdicts.append(not answers.isdisjoint(hits))
            print(query + (" (missed)" if answers and not verdicts[-1] else ""))
            for hit in hits:
                print(f"    {hit}")
    if verdicts:
        print(f"{sum(verdicts)} of {len(verdicts)} queries have an answer among these hits.")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
