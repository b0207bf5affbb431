"""Kill stories for `keel spec copy`, which writes the spec and then applies it."""

from tests.flow.commands import typed
from tests.flow.faults.kill import Story
from tests.flow.reconcile.shared_settings_kit import assert_copied, configured
from tests.flow.replace.replace_kit import run


def copy(world):
    run(world, "b", "spec copy a")


def copy_again(world):
    """A network change that was interrupted is undone by its timer."""
    world.timers(rounds=3)
    copy(world)
    world.timers()


def is_applied(world):
    assert_copied(world, "b")
    assert typed(world, "b", "diff")[0] == 0


STORIES = {"spec copy": Story(configured, copy, copy_again, is_applied, "b", 50)}
