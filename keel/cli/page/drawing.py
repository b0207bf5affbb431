"""Computes the drawing of the members and their paths. Pure.

The members stand on a circle, with this node at the top. Up to nine members are cards, and every
path is a line. A larger mesh has dots instead of cards, and omits the lines that would hide the
rest: see `_is_notable`. The origin of the coordinates is the center of the circle.
"""

import cmath
import math
from collections.abc import Iterator, Mapping, Sequence

from msgspec import Struct

from keel.mesh.monitoring.deciding.status_document import PathRow
from keel.mesh.monitoring.deciding.verdict import MemberState, OverviewRow
from keel.mesh.reach.tolerance import LinkKind

MAX_CARDS = 9
MAX_ROOMY = 5  # With more members, the drawing is crowded, and the labels do not name relays.
CARD_WIDTH = 116
CARD_HEIGHT = 46
LABEL_HEIGHT = 20
LABEL_CHARACTER_WIDTH = 7
MAX_NAME_CHARACTERS = 11
MARGIN = 12
DOT_NAME_WIDTH = 120  # The room for a name outside the circle of dots.
RADIUS = {1: 0, 2: 75, 3: 125, 4: 135, 5: 150, 6: 170, 7: 180, 8: 190, 9: 200}
"""The radius of the circle, by the number of cards."""
DOT_RADIUS = 165
CROWDED_STRETCH = 1.2  # A crowded circle of cards is higher than wide, because cards are wide.
BEND = 0.12  # The pull of the relay on a relayed path, as a fraction of the path's length.
LINE_STEPS = 64  # Two points of a line are then much closer than a label is high.
LABEL_PLACES = (0.5, 0.58, 0.42, 0.66, 0.34, 0.74, 0.26, 0.7, 0.3)
"""The places for a label, best first, as fractions of the way from this node."""
CROWDED_LABEL_PLACES = (0.66, 0.74, 0.58, 0.82, 0.5, 0.42)
"""The lines are further apart at their far ends."""


class Box(Struct, frozen=True):
    center: complex
    width: float
    height: float

    def overlaps(self, other: "Box") -> bool:
        distance = self.center - other.center
        overlaps_in_x = 2 * abs(distance.real) < self.width + other.width
        overlaps_in_y = 2 * abs(distance.imag) < self.height + other.height
        return overlaps_in_x and overlaps_in_y


class Place(Struct, frozen=True, kw_only=True):
    member: OverviewRow
    short_name: str
    box: Box
    degrees: float  # The direction from the center, clockwise from the right.


class Line(Struct, frozen=True, kw_only=True):
    """A quadratic curve. The curve is straight unless the path is relayed."""

    path: PathRow
    is_own: bool  # The line starts at this node.
    start: complex
    control: complex
    end: complex

    def point_at(self, fraction: float) -> complex:
        rest = 1 - fraction
        return rest**2 * self.start + 2 * rest * fraction * self.control + fraction**2 * self.end

    def crosses(self, box: Box) -> bool:
        points = (self.point_at(step / LINE_STEPS) for step in range(LINE_STEPS))
        return any(box.overlaps(Box(point, 0, 0)) for point in points)


class Label(Struct, frozen=True, kw_only=True):
    text: str
    path: PathRow
    box: Box


class Drawing(Struct, frozen=True, kw_only=True):
    frame: Box
    has_cards: bool
    is_crowded: bool
    places: tuple[Place, ...]
    lines: tuple[Line, ...]
    labels: tuple[Label, ...]


def draw(members: Sequence[OverviewRow], paths: Sequence[PathRow]) -> Drawing:
    members = sorted(members, key=lambda member: not member.is_self)
    has_cards = len(members) <= MAX_CARDS
    places = {place.member.name: place for place in _places(members, has_cards)}
    known = [path for path in paths if set(path.between) <= places.keys()]
    lines = [_line(path, places) for path in known]
    if not has_cards:
        lines = [line for line in lines if _is_notable(line, places)]
    lines.sort(key=lambda line: line.is_own)  # This node's lines are drawn on top.
    return Drawing(
        frame=_frame(list(places.values()), has_cards),
        has_cards=has_cards,
        is_crowded=len(members) > MAX_ROOMY,
        places=tuple(places.values()),
        lines=tuple(lines),
        labels=tuple(_labels(lines, places)) if has_cards else (),
    )


def shorten(name: str) -> str:
    """Cut the middle of a long name, because the names of servers often differ only at the end."""
    if len(name) <= MAX_NAME_CHARACTERS:
        return name
    kept = MAX_NAME_CHARACTERS // 2
    return f"{name[:kept]}\u2026{name[-kept:]}"


def round_trip_text(member: OverviewRow) -> str:
    if member.round_trip_seconds is None:
        return ""
    milliseconds = member.round_trip_seconds * 1000
    return "<1 ms" if milliseconds < 1 else f"{milliseconds:.0f} ms"


def _places(members: Sequence[OverviewRow], has_cards: bool) -> Iterator[Place]:
    radius = RADIUS[len(members)] if has_cards else DOT_RADIUS
    is_crowded = len(members) > MAX_ROOMY
    # In a crowded circle, wider gaps beside this node leave room for the labels of its lines.
    gap = 0.5 if is_crowded else 0
    stretch = CROWDED_STRETCH if is_crowded and has_cards else 1
    for index, member in enumerate(members):
        turns = (index + gap) / (len(members) + 2 * gap) if index else 0
        angle = math.tau * turns - math.tau / 4
        center = radius * complex(math.cos(angle), stretch * math.sin(angle))
        yield Place(
            member=member,
            short_name=shorten(member.name),
            box=Box(center, CARD_WIDTH, CARD_HEIGHT),
            degrees=math.degrees(angle),
        )


def _frame(places: Sequence[Place], has_cards: bool) -> Box:
    if not has_cards:
        size = 2 * (DOT_RADIUS + DOT_NAME_WIDTH)
        return Box(0j, size, size)
    right = max(abs(place.box.center.real) for place in places)
    top = min(place.box.center.imag for place in places)
    bottom = max(place.box.center.imag for place in places)
    return Box(
        center=complex(0, (top + bottom) / 2),
        # The minimum keeps one or two cards from being enlarged to the width of the page.
        width=2 * max(right, RADIUS[3]) + CARD_WIDTH + 2 * MARGIN,
        height=bottom - top + CARD_HEIGHT + 2 * MARGIN,
    )


def _line(path: PathRow, places: Mapping[str, Place]) -> Line:
    first, second = sorted((places[name] for name in path.between), key=lambda place: place.degrees)
    start = first.box.center
    end = second.box.center
    control = (start + end) / 2
    if path.relay and path.relay in places:
        toward_relay = cmath.phase(places[path.relay].box.center - control)
        control += cmath.rect(BEND * abs(end - start), toward_relay)
    return Line(path=path, is_own=first.member.is_self, start=start, control=control, end=end)


def _is_notable(line: Line, places: Mapping[str, Place]) -> bool:
    """Whether a large mesh shows the line. The dot of a member already shows that it is down."""
    both_up = all(places[name].member.state is MemberState.UP for name in line.path.between)
    return line.is_own or (both_up and line.path.path in (LinkKind.RELAYED, LinkKind.NONE))


def _labels(lines: Sequence[Line], places: Mapping[str, Place]) -> Iterator[Label]:
    """A label that would cover a card or another label is omitted. The labels of relayed paths are
    placed first, because they have fewer places. This node's labels come before the others."""
    taken = [place.box for place in places.values()]
    fractions = CROWDED_LABEL_PLACES if len(places) > MAX_ROOMY else LABEL_PLACES
    for line in sorted(reversed(lines), key=lambda line: line.path.relay is None):
        others = [other for other in lines if other is not line]
        for text in _label_texts(line, places):
            width = LABEL_CHARACTER_WIDTH * (len(text) + 2)
            boxes = (Box(line.point_at(at), width, LABEL_HEIGHT) for at in fractions)
            free = [box for box in boxes if not any(map(box.overlaps, taken))]
            clear = [box for box in free if not any(other.crosses(box) for other in others)]
            # A label on a crossing could belong to either line. A bare round trip cannot, because
            # only this node's lines have one.
            if usable := clear or ([] if "via " in text else free):
                taken.append(usable[0])
                yield Label(text=text, path=line.path, box=usable[0])
                break


def _label_texts(line: Line, places: Mapping[str, Place]) -> list[str]:
    """Return the texts for a line, from the most to the least complete."""
    relay = line.path.relay
    via = f"via {shorten(relay)}" if relay and len(places) <= MAX_ROOMY else ""
    if not line.is_own:
        return [via] if via else []
    ends = (places[name].member for name in line.path.between)
    round_trip = "".join(round_trip_text(member) for member in ends)  # This node has none.
    return [text for text in (f"{round_trip} {via}".strip(), round_trip) if text]
