"""A service with `credentials_for` is a program that keel restarts in turn."""

import subprocess

import pytest

from keel.mesh.etcd.credentials import programs
from keel.mesh.etcdstate import files
from keel.mesh.reconcile import service_credentials
from keel.ports import Completed
from keel.spec.model import Service
from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.etcd.credentials.test_turns import refuse
from tests.flow.held import status_json, warned
from tests.flow.services.services_kit import SHOP, UNIT, with_shop

mesh = given(with_shop)
WITH_ETCD = SHOP | {"credentials_for": "www-data"}


def test_apply_installs_the_files_and_the_setting_is_their_only_source(mesh):
    host = mesh.world.host("b")
    mesh.edit("b", shop=WITH_ETCD)
    assert typed(mesh.world, "b", "spec apply")[0] == 0
    assert (host.paths.installed_credential("shop") / "key.pem").exists()
    assert typed(mesh.world, "b", "diff")[0] == 0
    for options in ("--run true", "--owner root"):
        status, error = document(mesh.world, "b", f"mesh etcd credentials shop {options}")
        assert (status, error["rule"]) == (3, "credential-of-service")
    mesh.declare("b", shop=SHOP)
    assert files.load_credentials(host) == {}
    assert not host.paths.installed_credential("shop").exists()


def test_a_service_keeps_the_certificate_of_the_same_name_and_other_programs_stay(mesh):
    for name in ("shop", "other"):
        typed(mesh.world, "b", f"mesh etcd credentials {name} --owner www-data --run true")
    before = files.load_credentials(mesh.world.host("b"))
    mesh.declare("b", shop=WITH_ETCD)
    assert files.load_credentials(mesh.world.host("b")) == before
    assert [programs.is_service(mesh.world.host("b"), one) for one in before] == [False, True]


def test_a_certificate_of_another_owner_is_not_taken_over(mesh):
    typed(mesh.world, "b", "mesh etcd credentials shop --owner root")
    mesh.edit("b", shop=WITH_ETCD)
    assert document(mesh.world, "b", "spec apply")[1]["rule"] == "credential-elsewhere"


@pytest.mark.simulated_hours
def test_a_running_program_is_restarted_for_its_first_files_and_after_a_revocation(mesh):
    def restarts():
        calls = mesh.world.net.nodes["b"].proc.calls
        return sum(f"try-restart {UNIT}" in call.argv[-1] for call in calls)

    mesh.declare("b", shop=WITH_ETCD)
    assert restarts() == 1
    assert typed(mesh.world, "b", "mesh etcd credentials shop --revoke")[0] == 0
    mesh.world.tend("b")
    assert restarts() == 2


def test_a_stopped_program_gets_its_first_files_without_a_restart(mesh):
    mesh.services.crash("b", UNIT)
    mesh.edit("b", shop=WITH_ETCD)
    typed(mesh.world, "b", "spec apply")
    assert programs.pending_commands(mesh.world.host("b")) == {}


def test_a_lost_spec_revokes_nothing(mesh):
    mesh.declare("b", shop=WITH_ETCD)
    paths = mesh.world.host("b").paths
    paths.spec.write_text("")
    paths.spec_cache.unlink()
    mesh.world.tend("b")
    assert (paths.installed_credential("shop") / "key.pem").exists()


def test_an_unknown_user_is_refused_before_any_change(mesh):
    mesh.world.net.nodes["c"].proc.answers["id",] = Completed(returncode=1, stdout=b"", stderr=b"")
    mesh.edit("c", shop=WITH_ETCD)
    status, error = document(mesh.world, "c", "spec apply")
    assert (status, error["rule"]) == (3, "no-such-user")
    assert not mesh.world.host("c").paths.service_drop_in(UNIT).exists()


@pytest.mark.simulated_hours
def test_the_tend_gets_the_files_once_the_signer_is_back(mesh):
    mesh.world.net.cut("a", "b")
    mesh.world.net.cut("a", "c")
    assert "the certificate of shop" in mesh.declare("b", shop=WITH_ETCD)
    mesh.world.net.heal()
    mesh.world.timers("b", seconds=30, rounds=2)
    assert (mesh.world.host("b").paths.installed_credential("shop") / "key.pem").exists()


@pytest.mark.simulated_hours
def test_every_member_names_the_service_that_etcd_refuses(mesh):
    mesh.declare("b", shop=WITH_ETCD)
    refuse(mesh.world, "remote error: tls: bad certificate", 10, 50, 90, 130)
    assert "restart the service shop on b" in warned(mesh.world, "b")[0]["remedy"]
    mesh.world.net.clock.sleep(300)
    refuse(mesh.world, "remote error: tls: bad certificate", 10, 50, 90, 130)
    mesh.world.tend("b")
    for name in "ac":
        (problem,) = status_json(mesh.world.host(name))["problems_elsewhere"]
        assert (problem["code"], "the service shop on b" in problem["text"]) == (
            "client-refused",
            True,
        )
        assert status_json(mesh.world.host(name))["verdict"]["health"] == "warning"


@pytest.mark.parametrize(
    ("program", "succeeds"),
    [
        ("touch $MARKER", True),
        ("exit 1", False),  # The restart itself fails.
        ("touch $DEAD", False),  # The program dies before its check has passed.
        ("touch $MARKER $DIES", False),  # It dies a little later.
        ("touch $MARKER $LOOPS", False),  # systemd starts it again at once.
    ],
)
def test_the_command_succeeds_only_if_the_check_keeps_passing(tmp_path, program, succeeds):
    command = service_credentials.command_of("shop", Service(unit=UNIT, port=80))
    script = f"""
        cd {tmp_path}; MARKER={UNIT}+shop DEAD=dead DIES=dies LOOPS=loops; run=1
        systemctl() {{
            case $1 in try-restart) ({program});; show) echo $run;; *) [ ! -e $DEAD ];; esac
        }}
        sleep() {{
            if [ -e $DIES -a $passes = 3 ]; then rm -f $MARKER; touch $DEAD; fi
            if [ -e $LOOPS -a $passes = 3 ]; then run=2; fi
        }}
        {command.replace("/run/keel/services/", "")}
    """
    done = subprocess.run(["sh", "-c", script], capture_output=True, timeout=20)
    assert (done.returncode == 0) is succeeds
