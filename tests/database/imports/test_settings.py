"""The settings that a database and its users bring along."""

import pytest

from tests.database.fakes.imports.programs import recorded


def with_setting(primary, scope, setting):
    line = f"ALTER {scope} SET {setting};\n"
    if "DATABASE" in scope:
        return primary.dump(definition=recorded("shop-definition.sql") + line)
    return primary.dump(users=recorded("users.sql") + line)


@pytest.mark.parametrize("scope", ["DATABASE shop", "ROLE app IN DATABASE shop", "ROLE app"])
def test_a_setting_that_this_version_lacks_is_left_out_with_a_warning(primary, scope):
    output = primary.run(*with_setting(primary, scope, "force_parallel_mode TO 'on'"))
    assert "Warning: version 17 lacks the setting force_parallel_mode" in output
    assert primary.shop.settings == {("", "work_mem"): "7MB", ("legacy", "work_mem"): "9MB"}


@pytest.mark.parametrize(
    ("scope", "value", "hint"),
    [
        ("DATABASE shop", "off", 'database "shop"'),
        ("ROLE app IN DATABASE shop", "local", 'role "app" in database "shop"'),
        ("ROLE app", "false", 'role "app"'),
    ],
)
def test_commits_that_wait_for_no_standby_get_a_warning(primary, scope, value, hint):
    output = primary.run(*with_setting(primary, scope, f"synchronous_commit TO '{value}'"))
    assert (
        f"lose its commits. Hint: in psql, run `alter {hint} reset synchronous_commit;`" in output
    )


@pytest.mark.parametrize(
    ("scope", "setting"),
    [
        ("DATABASE shop", "synchronous_commit TO 'ON'"),
        ("DATABASE shop", "synchronous_commit TO 'remote_apply'"),
        ("DATABASE shop", "default_transaction_read_only TO 'off'"),
        ("ROLE app IN DATABASE shop", "default_transaction_read_only TO 'on'"),
    ],
)
def test_a_harmless_setting_gets_no_warning(primary, scope, setting):
    assert " reset " not in primary.run(*with_setting(primary, scope, setting))


def test_a_read_only_database_gets_a_warning(primary):
    arguments = with_setting(primary, "DATABASE shop", "default_transaction_read_only TO 'on'")
    assert 'alter database "shop" reset default_transaction_read_only;' in primary.run(*arguments)
