# Stories about a standby's repair.

failed_rewind() {
    render rewind.j2 >/tmp/rewind
    as_postgres pg_ctl stop -D "$data"
    cp -a "$data" "$copy"
    touch "$copy/standby.signal"
    as_postgres pg_ctl start -D "$copy" -l /tmp/standby -o --port=5433
    as_postgres pg_ctl promote -D "$copy"
    sql 'insert into orders values (2); checkpoint' --port 5433

    echo '{"members": [{"name": "b", "host": "127.0.0.1", "role": "leader", "state": "running"}]}' |
        install -m 644 /dev/stdin /tmp/patroni/cluster
    echo '{"role": "primary", "timeline": 2, "postmaster_start_time": ""}' >/tmp/patroni/primary
    echo '{"keel_promotion": {}, "keel_passed_over": {"a": true}}' | install -m 644 /dev/stdin /tmp/patroni/config
    fails_with 'not rewound' as_postgres sh /tmp/rewind -D "$data" --source-server port=5433
    echo '{"keel_promotion": {}}' >/tmp/patroni/config

    # A rewind that has changed nothing leaves the data usable.
    fails_with 'connection to server' as_postgres sh /tmp/rewind -D "$data" --source-server port=5434
    as_postgres sh /tmp/rewind --check
    as_postgres pg_ctl start -D "$data" -l /tmp/log -o --wal_keep_size=32MB
    sql 'insert into orders values (3)'
    as_postgres pg_ctl stop -D "$data"

    chmod 400 "$data/pg_xact/0000"
    fails_with 'needs a new copy' as_postgres sh /tmp/rewind -D "$data" --source-server port=5433
    chmod 600 "$data/pg_xact/0000"
    fails_with pg_control as_postgres postgres -D "$data"
}

lost_slot() {
    render checks/slots.j2 >/tmp/slots
    sql "alter system set max_slot_wal_keep_size = '2MB'"
    sql "select pg_reload_conf(), pg_create_physical_replication_slot('c', true)"
    while sh /tmp/slots; do sql 'select pg_current_xact_id(), pg_switch_wal(); checkpoint'; done

    # A standby that was copied again streams through the useless slot.
    as_postgres pg_basebackup --checkpoint fast --write-recovery-conf -D "$copy"
    as_postgres pg_ctl start -D "$copy" -l /tmp/standby -o '--port=5433 --primary_slot_name=c'
    until [ "$(sql 'select state from pg_stat_replication')" = streaming ]; do sleep 0.2; done
    sql "select pg_create_physical_replication_slot('b', true)"
    fails_with 'postgresql-slots --drop' sh /tmp/slots
    sh /tmp/slots --drop
    [ "$(sql 'select slot_name from pg_replication_slots')" = b ]
    [ "$(grep -c 'authentication failed' /tmp/log)" = 0 ]
}

# The standby has followed a new timeline, but has made no restart point on it.
passed_over_data() {
    kept=${data%/*}/keel.old/today/passed-over
    install -d -o postgres "${kept%/*}"
    as_postgres pg_basebackup --checkpoint fast --write-recovery-conf -D "$kept"
    as_postgres pg_ctl start -D "$kept" -l /tmp/standby -o --port=5433
    touch "$data/standby.signal"
    as_postgres pg_ctl restart -D "$data" -l /tmp/log
    as_postgres pg_ctl promote -D "$data"
    sql 'insert into orders values (2)'
    until [ "$(sql 'select count(*) from orders' --port 5433)" = 2 ]; do sleep 0.2; done
    as_postgres pg_ctl stop -D "$kept" -m immediate
    # The timeline of the forced promotion has left this host behind.
    printf '1\t0/1\tforced\n' | install -o postgres /dev/stdin "$kept/pg_wal/00000003.history"

    sed -n '/^runuser.*passed-over/,/^```/{/^```/!p}' "$source/docs/postgresql-repair.md" >/tmp/manual
    bash -e /tmp/manual
    for _ in {1..50}; do
        [ "$(sql 'select count(*) from orders' --port 5433)" = 2 ] && return
        sleep 0.2
    done
    false
}

crashed_primary() {
    render server.j2 >/tmp/server
    recovers() {
        as_postgres pg_ctl stop -D "$data" -m immediate
        before=$(cat "$data"/pg_wal/0* | sha256sum)
        as_postgres sh /tmp/server --single -D "$data" -c archive_command=false template1 </dev/null
        [ "$before" != "$(cat "$data"/pg_wal/0* | sha256sum)" ]
    }
    sql 'insert into orders values (2); checkpoint'
    if recovers; then false; fi
    touch "$data/standby.signal"
    as_postgres pg_ctl start -D "$data" -l /tmp/log
    [ "$(sql 'select count(*) from orders')" = 2 ]
    as_postgres pg_ctl promote -D "$data"

    # After this checkpoint, a standby would accept no connection.
    sql "begin; $(printf 'savepoint s; insert into orders values (3); %.0s' {1..70}) select pg_sleep(600)" &
    until [ "$(sql "select count(*) from pg_stat_activity where wait_event = 'PgSleep'")" = 1 ]; do sleep 0.2; done
    sql checkpoint
    recovers
}

further_commits() {
    has_commits_after() {
        PYTHONPATH=$programs python3 -Bc 'import sys
from keel_postgresql import sql, system
from keel_postgresql.failover import own_log, rule
print(own_log.may_have_commits_after(system.System(), rule.Position(1, sql.position(sys.argv[1]))))' "$1"
    }
    sql 'alter system set autovacuum = off'
    sql "alter system set archive_command = 'true'"
    as_postgres pg_ctl restart -D "$data" -l /tmp/log
    # The checkpoint recycles segments, which then follow the end of the log.
    sql "$(printf 'select pg_current_xact_id(), pg_switch_wal(); %.0s' {1..5})"
    sleep 1
    sql checkpoint
    before=$(sql 'select pg_current_wal_insert_lsn()')
    sql 'select pg_switch_wal()'
    sql 'insert into orders values (2)'
    after=$(sql 'select pg_current_wal_insert_lsn()')
    [ "$(has_commits_after "$after")" = False ]
    sql "select pg_create_restore_point(''), pg_switch_wal()"
    [ "$(has_commits_after "$before")" = True ]
    [ "$(has_commits_after "$after")" = False ]
    [ "$(has_commits_after 1/0)" = False ]
}

doubt_at_start() {
    render start-patroni.j2 | sed '/^PATRONI_ETCD3_HOSTS=/,$d' >/tmp/start
    stop() { as_postgres sh /tmp/start --stopped; }
    starts_in_doubt() {
        as_postgres sh /tmp/start
        rm /run/postgresql/keel.doubt
    }
    as_postgres pg_ctl stop -D "$data"
    cp -a "$data" "$copy"
    stop # The first start after the boot has ended early.
    starts_in_doubt

    as_postgres pg_ctl start -D "$data" -l /tmp/log
    as_postgres pg_ctl stop -D "$data"
    stop
    if starts_in_doubt; then false; fi

    stop
    rm -r "$data"
    mv "$copy" "$data"
    stop
    starts_in_doubt
}
