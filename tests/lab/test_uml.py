"""What runs in a User-Mode Linux guest. `make scenarios-kernel` tests the guest itself."""

from dataclasses import replace

from netns import suites
from netns.machines.probe import Facts
from netns.uml import limits

DEBIAN_13 = Facts(kernel="6.12", veth=True, bridge=True, netem=True, flower=True, wireguard=True)


def test_only_a_machine_that_lacks_a_feature_needs_a_guest():
    assert not limits.needs_guest(DEBIAN_13)
    assert limits.needs_guest(replace(DEBIAN_13, netem=False))
    assert limits.needs_guest(replace(DEBIAN_13, wireguard=False))


def test_the_main_scenarios_can_run_in_a_guest():
    assert limits.refusal(suites.read()[suites.QUICK], "x86_64") == ""


def test_a_refusal_has_the_reason_and_the_commands_that_work():
    assert limits.refusal(["mesh_join", "postgresql_port"], "x86_64").splitlines() == [
        f"postgresql_port cannot run in the guest: {limits.TOO_LARGE}",
        "hint: use this machine's kernel: netns/check postgresql_port",
        "hint: run the others in the guest: netns/check --kernel mesh_join",
    ]


def test_another_architecture_is_refused():
    assert "this machine is aarch64\nhint: " in limits.refusal(["mesh_join"], "aarch64")
