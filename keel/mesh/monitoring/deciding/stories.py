"""Groups problems for display: the cause once, its consequences below it, and one next step. Pure.

The status, the doctor and the page all show these groups, so that they tell the same story.
"""

from collections.abc import Sequence

from msgspec import Struct

from keel.mesh.monitoring.problems.problem import Problem, Severity


class Story(Struct, frozen=True):
    """The `causes` have the same remedy, word for word, so that no hint is printed twice."""

    causes: list[Problem]
    consequences: list[Problem]

    @property
    def remedy(self) -> str:
        return self.causes[0].remedy

    @property
    def hint(self) -> str:
        return self.causes[0].hint


def is_critical(story: Story) -> bool:
    return any(one.severity is Severity.CRITICAL for one in (*story.causes, *story.consequences))


def critical_first(warnings: Sequence[Problem]) -> list[Story]:
    return sorted(group(warnings), key=is_critical, reverse=True)


def group(problems: Sequence[Problem]) -> list[Story]:
    """Keep the order of the causes. A consequence whose cause is not listed counts as a cause."""
    roots = {problem.code for problem in problems if problem.caused_by is None}
    by_remedy: dict[str, Story] = {}
    for problem in problems:
        if problem.caused_by not in roots:
            by_remedy.setdefault(problem.remedy, Story([], [])).causes.append(problem)
    stories = list(by_remedy.values())
    for problem in problems:
        if problem.caused_by in roots:
            told = next(s for s in stories if any(c.code == problem.caused_by for c in s.causes))
            told.consequences.append(problem)
    return stories
