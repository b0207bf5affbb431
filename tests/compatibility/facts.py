"""Turns the record of a sequence into facts, such as `mesh remove: .means = "block"`.

Two releases draw other keys and need other times. So a fact has only the form of such a value, and
does not say when or on which member it was seen. A text for people counts only as a text.
"""

import json
import re
from itertools import takewhile

FOR_PEOPLE = {"text", "summary", "remedy", "why", "notes"}
COUNTERS = re.compile(r"seconds|_ms\b|bytes|size|revision|number|epoch|index|term|learned|build")
FORMS = {
    r"\d{4}-?\d\d-?\d\dT[\d:.]+Z": "TIME",
    r"/\S*keel-simulation-[^/]+": "",
    r"\bfd[0-9a-f]{2}:[0-9a-f:]+": "ADDRESS",
    r"\b\d+\.\d+\.\d+\.\d+(:\d+)?": "IPV4",
    r"~[0-9a-f]+": "~HEX",
    r"\b([0-9A-F]{2}:){8,}[0-9A-F]{2}|\b[0-9a-f]{8,}\b": "HEX",
    r"[\w+/]{43}=|\bage1\w+|[\w-]{60,}": "KEY",
}


def facts_of(record):
    """Return a set of pairs, each with a place and the value that was seen there."""
    facts = set()
    for line, status, document in record["commands"]:
        command = " ".join(takewhile(re.compile("[a-z][a-z-]+").fullmatch, line.split()))
        facts.add((f"{command}: exit status", str(status)))
        facts.update(_values(f"{command}: ", "", document))
    for code, severity, subject in record["alerts"]:
        facts.add((f"alert {code}", f"{severity} {_form(subject)}".strip()))
    for sample in record["metrics"]:
        series, _, value = sample.rpartition(" ")
        series = re.sub(r'version="[^"]*"', "version", _form(series))
        facts.add((f"metric {series}", "a number" if COUNTERS.search(series) else value))
    return facts


def terms_of(page):
    """Return the words that a page of the manual has in its code."""
    code = re.findall(r"`+([^`]+)`+", page.read_text())
    return set(re.findall(r"[\w-]+", " ".join(code)))


def promised(facts, terms):
    """Leave out each JSON field and each rule that is not among the manual's terms."""

    def is_shown(place, value):
        field = re.search(r": .*\.(\w+)(\[\])*$", place)
        if field and field[1] == "rule":
            return json.loads(value) in terms
        return not field or field[1] in terms

    return {fact for fact in facts if is_shown(*fact)}


def lost(old, new):
    """Return a line for each fact of the old release that the new release has not shown."""
    places = {place for place, _ in new}
    return {
        f"{'changed' if place in places else 'gone'}: {place} = {value}"
        for place, value in old - new
    }


def _values(place, field, value):
    if isinstance(value, dict):
        for name, item in value.items():
            yield from _values(f"{place}.{_form(name)}", name, item)
    elif isinstance(value, list):
        yield place, "a list"
        for item in value:
            yield from _values(f"{place}[]", field, item)
    elif isinstance(value, str):
        yield place, "a text" if field in FOR_PEOPLE else json.dumps(_form(value))
    elif type(value) in (int, float) and COUNTERS.search(field):
        yield place, "a number"
    else:
        yield place, json.dumps(value)


def _form(text):
    for pattern, form in FORMS.items():
        text = re.sub(pattern, form, text)
    return text
