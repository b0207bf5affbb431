"""The lab runs Debian containers on one machine, connected by slow and lossy links.

Each container is called an appliance. Start with `netns/lab --help`.

The lab itself:

    images/      what appliances boot from
    machines/    the running appliances; clock.py shifts the time on one of them
    network/     the links and NAT routers between the appliances
    uml/         a guest with the kernel's WireGuard and netem, for machines that lack them
    commands/    the code of the scripts in this directory
    tests/       the tests of the lab on this machine's kernel

What runs in the lab:

    scenarios/   one story each, in the form that scenario.py describes; suites.py selects them
    benches/     the parts of `make bench`
    steps/       what scenarios and benchmarks share
    storm/       random faults under the database, its applications, and the judgment of both
    inside/      programs that are copied to an appliance and run there
    etcd/        tests with real etcd, without appliances
    database/    tests with real PostgreSQL and pgBackRest, without appliances
"""
