import pytest

from tests.database.imports.import_kit import Primary


@pytest.fixture
def primary(tmp_path):
    return Primary(tmp_path)
