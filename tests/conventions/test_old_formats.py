"""keel/formats/old_formats.py shows every old format, so no other module reads one on its own."""

import re

from tests.conventions.docs_kit import REPOSITORY, modules

OLD_RELEASE = re.compile(r"\b(keel|release|version|before) 0\.\d", re.IGNORECASE)
NOT_ABOUT_OLD_STATE = {
    "keel/formats/old_formats.py": "the table itself",
}


def test_a_module_that_names_an_old_release_uses_old_formats():
    sources = {str(path.relative_to(REPOSITORY)): path.read_text() for path in modules()}
    on_their_own = {
        name
        for name, source in sources.items()
        if OLD_RELEASE.search(source) and "old_formats." not in source
    }
    assert on_their_own == NOT_ABOUT_OLD_STATE.keys()
