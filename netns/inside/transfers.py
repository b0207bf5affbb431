"""Transfers money between accounts as an application would, until it is killed.

Arguments: CONNECTION WRITER ACCOUNTS HOST...

Prints a line of JSON for each acknowledged commit at once, so that the line survives the death of
this appliance. A second line follows if the server had no standby before and after that commit.
"""

import itertools
import json
import random
import sys
import time
from typing import Any

import psycopg2

INTERVAL_SECONDS = 0.2
STANDBYS = "select count(*) from pg_stat_replication where application_name = any(%(hosts)s)"
# The accounts are locked in their order, so there is no deadlock.
TRANSFER = f"""
begin;
update accounts set balance = balance - %(amount)s where id = %(source)s;
update accounts set balance = balance + %(amount)s where id = %(target)s;
insert into transfers values (%(key)s, %(source)s, %(target)s, %(amount)s);
select host(inet_server_addr()), left(pg_walfile_name(pg_current_wal_lsn()), 8), ({STANDBYS})
"""

address, writer, accounts, *hosts = sys.argv[1:]
chance = random.Random(writer)


def transfer(cursor: Any, key: str) -> None:
    source, target = sorted(chance.sample(range(int(accounts)), 2))
    amount = chance.randint(-50, 50)
    values = {"key": key, "source": source, "target": target, "amount": amount, "hosts": hosts}
    cursor.execute(TRANSFER, values)
    server, timeline, standbys = cursor.fetchone()
    commit = {"key": key, "server": server, "timeline": int(timeline, 16), "sent": time.time()}
    cursor.execute("commit")
    print(json.dumps(commit | {"acknowledged": time.time()}), flush=True)
    if not standbys:
        cursor.execute(STANDBYS, values)
        if not cursor.fetchone()[0]:
            print(json.dumps({"alone": key}), flush=True)


connection = None
for number in itertools.count():
    time.sleep(INTERVAL_SECONDS)
    try:
        if connection is None:
            connection = psycopg2.connect(address)
            connection.autocommit = True
        transfer(connection.cursor(), f"{writer}-{number}")
    except psycopg2.Error:
        if connection is not None:
            connection.close()
        connection = None
