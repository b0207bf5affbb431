"""Checks that the status, the doctor and the page tell the same story."""

import html
import re

from keel.cli import doctor
from keel.cli.status import collect_status
from keel.mesh.monitoring.deciding import stories, verdict
from keel.mesh.monitoring.deciding.verdict import Health
from keel.text import hint_steps
from tests.flow.steady import status_text
from tests.page.pages_kit import page_of

SILENCE = {"member-down", "member-suspect", "udp-silent"}
"""A suspect member can become down between two commands. The doctor reports `udp-silent` instead,
if no packet arrives at all."""


def plain(text):
    """Remove what differs between the terminal and the page: markup, line breaks and capitals."""
    return " ".join(text.replace("`", "").lower().split())


def page_text(world, name, found):
    page = page_of(world, name, found).html.decode()
    return plain(html.unescape(re.sub(r"<[^>]+>", "", page)))


def likely(story_or_note):
    """Return the hint's steps without their numbers, and without the pointer to other cases."""
    hint = story_or_note.hint.partition(". For other cases")[0]
    return [plain(f"{one.text} {one.command}") for step in hint_steps.steps(hint) for one in step]


def assert_one_story(world, name):
    host = world.host(name)
    diagnosis = doctor.doctor.run(host, check=False, accept_clock=False)
    found = collect_status(host)
    problems = {one["code"] for one in diagnosis.document["findings"] if not one["is_advice"]}
    is_well = found.verdict.health is Health.OK
    assert diagnosis.text.startswith("Found no problem") == is_well == (not problems)
    for problem in (*found.warnings, *found.problems_elsewhere):
        assert problems & (SILENCE if problem.code in SILENCE else {problem.code}), problem
    advised = {one["code"] for one in diagnosis.document["advice"]}
    assert {note.code for note in found.advice} <= advised

    told = stories.group(found.warnings)
    notes = (*found.problems_elsewhere, *found.advice)
    assert is_well == (not told and not found.problems_elsewhere)
    for shown in (plain(status_text(found)), page_text(world, name, found)):
        assert plain(verdict.health_text(found.verdict)) in shown
        assert [one for one in (*found.warnings, *notes) if plain(one.text) not in shown] == []
        assert [step for one in (*told, *notes) for step in likely(one) if step not in shown] == []
    for shown in (status_text(found), diagnosis.text):
        assert len(re.findall("(?m)(?:^ +|`)keel mesh replace ", shown)) <= 1, shown
