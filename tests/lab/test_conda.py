"""What the lab does about conda-forge's programs on a machine without micromamba."""

import pytest

from netns.images import conda


@pytest.fixture
def cache(tmp_path, monkeypatch):
    monkeypatch.setenv("KEEL_CACHE", str(tmp_path))
    monkeypatch.setenv("PATH", str(tmp_path))
    return tmp_path.resolve() / "conda"


def test_the_error_names_micromamba_and_nothing_is_cached(cache):
    with pytest.raises(conda.Unavailable, match=r"micromamba is missing, so vault .*\nhint: "):
        conda.executable("vault", "vault", "2.0.1")
    assert not [path for path in cache.iterdir() if path.is_dir()]


def test_only_the_cached_version_needs_no_micromamba(cache):
    (cache / "vault-2.0.1").mkdir(parents=True)
    assert conda.executable("vault", "vault", "2.0.1") == cache / "vault-2.0.1/vault"
    with pytest.raises(conda.Unavailable):
        conda.executable("vault", "vault", "2.0.2")
