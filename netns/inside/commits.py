"""Commits numbered rows in PostgreSQL as an application would, until standard input is closed.

Arguments: CONNECTION WRITER.

Prints the number and the monotonic time of each acknowledged commit at once, so that the line
survives the death of this appliance. After an error, it connects again and uses the next number.
"""

import itertools
import select
import sys
import time

import psycopg2

INTERVAL_SECONDS = 0.2

target, writer = sys.argv[1:]
connection = None
for number in itertools.count():
    if select.select([sys.stdin], [], [], INTERVAL_SECONDS)[0]:
        break
    try:
        if connection is None:
            connection = psycopg2.connect(target)
            connection.autocommit = True
        connection.cursor().execute("insert into commits values (%s, %s)", (writer, number))
    except psycopg2.Error:
        if connection is not None:
            connection.close()
        connection = None
    else:
        print(number, time.monotonic(), flush=True)
