# Stories about backups and restores.

s3_repository() {
    openssl req -x509 -newkey rsa:2048 -nodes -quiet -subj /CN=localhost -keyout /tmp/ca.key -out /tmp/ca
    python3 -m moto.server --host 127.0.0.1 --port 9001 2>/tmp/moto &
    # Moto's own TLS ends a connection without notice, which pgBackRest takes for an error.
    printf '%s\n' 'listen s3' 'mode http' 'bind 127.0.0.1:9000 ssl crt /tmp/ca' 'server moto 127.0.0.1:9001' >/tmp/proxy
    haproxy -q -D -n 100 -f /tmp/proxy
    curl -fsS --retry 120 --retry-delay 1 --cacert /tmp/ca -X PUT https://localhost:9000/pail
    fails_with 'cannot be read' configure s3://localhost:9000/missing/keel
    configure s3://localhost:9000/pail/keel
    keel-postgresql-backup begin
    sleep 1 # The time of a backup's end is rounded up.
    sql 'insert into orders values (2)'
    before=$(date -Ins)
    sql 'drop table orders'
    keel-postgresql-backup flush
    expect_orders 2 "$before"
}

damaged_directory() {
    use_directory
    truncate --size 1000 /mnt/backup/backup/keel/*F/bundle/1
    fails_with 'keel-postgresql-backup backup --full' recover latest
    keel-postgresql-backup backup --full
    expect_orders 1 latest
}

full_directory() {
    use_directory
    keel-postgresql-backup backup --full
    fails_with 'No space left' cp /dev/zero /mnt/backup/filler
    sql 'insert into orders values (2)'
    segment=$(sql 'select pg_walfile_name(pg_switch_wal())')
    until [ -s /var/lib/keel-postgresql-backup/failed ]; do sleep 0.2; done
    fails_with 'No space left' /etc/keel/checks.d/postgresql-archive

    # Make this host a new primary, which has the segment but does not archive it.
    as_postgres pg_ctl stop -D "$data" --mode immediate
    mv "$data/pg_wal/archive_status/$segment".{ready,done}
    as_postgres pg_ctl start -D "$data" -l /tmp/log -o --wal_keep_size=32MB
    rm /var/lib/keel-postgresql-backup/repository.json
    ls /mnt/backup/archive/keel/*/*/"$segment"*.tmp

    grep -B 1 ' expire --' "$source/docs/postgresql-repair.md" | sh -e
    keel-postgresql-backup backup --if-due | grep "Archived $segment"
    /etc/keel/checks.d/postgresql-archive-gap
    expect_orders 2 latest
}

dropped_log() {
    sql "alter system set archive_command = '$library/pgbackrest-push %p 64'"
    sql 'select pg_reload_conf()'
    use_directory
    chmod 0 /mnt/backup
    for _ in $(seq 70); do echo 'select pg_current_xact_id(), pg_switch_wal();'; done | as_postgres psql -Xq >/dev/null
    until grep -q 'dropped 0000' /tmp/log; do
        sql 'select pg_current_xact_id(), pg_switch_wal()'
        sleep 0.5
    done
    fails_with 'has had a gap' /etc/keel/checks.d/postgresql-archive-gap
    sql 'insert into orders values (2)'

    # As after a long outage, the queue is at its limit, and the archiver waits for the next segment.
    sql 'select pg_switch_wal()'
    until [ "$(find "$data/pg_wal/archive_status" -name '*.ready' | wc -l)" = 64 ] &&
        tail -n 1 /tmp/log | grep 'will try again later'; do sleep 0.2; done
    chmod 777 /mnt/backup
    keel-postgresql-backup backup --if-due | grep 'Created the backup'
    /etc/keel/checks.d/postgresql-archive-gap
    expect_orders 2 latest
}

full_primary() {
    state=/var/lib/keel-postgresql-backup
    use_directory
    mount -o "remount,size=$(($(df --output=used -BM "$data" | tr -dc 0-9) + 16))M" "${data%/*}"
    for _ in 1 2 3 4 5 6; do sql 'select pg_current_xact_id(), pg_switch_wal()'; done
    keel-postgresql-backup flush
    wait_for_archive
    sql 'checkpoint' # The next segments are recycled, and need no room.

    # As on a real host, pgBackRest's own files are on the same disk.
    cp -a "$state" "${data%/*}/state"
    mount --bind "${data%/*}/state" "$state"
    # The disk fills while the first segment is being sent, and is full before the second.
    printf '%s\n' '#!/bin/sh' "cat /dev/zero >>${data%/*}/filler" 'exec /usr/bin/pgbackrest "$@"' |
        install /dev/stdin /usr/local/sbin/pgbackrest
    for _ in 1 2; do
        segment=$(sql 'select pg_current_xact_id(), pg_walfile_name(pg_switch_wal())' | cut -d '|' -f 2)
        until [ -e "$data/pg_wal/archive_status/$segment.done" ]; do sleep 0.2; done
        ls /mnt/backup/archive/keel/*/*/"$segment"-*
    done
    [ -s "${data%/*}/filler" ]
    [ ! -e "$state/gap" ]

    chmod 0 /mnt/backup
    sql 'select pg_current_xact_id(), pg_switch_wal()'
    until [ -e "$state/gap" ]; do sleep 0.2; done
}

lost_lock() {
    use_directory
    # The backup waits for its log, and so lasts until it is stopped.
    sql "alter system set archive_command = 'pgbackrest --no-such-option'"
    sql 'select pg_reload_conf()'
    fails_with "lost Patroni's lock" keel-postgresql-backup backup &
    until sql 'select application_name from pg_stat_activity' | grep pgBackRest; do sleep 0.2; done
    rm /tmp/patroni/primary
    wait $!
    fails_with 'not the primary' keel-postgresql-backup backup
}

many_tables() {
    use_sftp
    each_table 1 'create table t%s as select 1 as id'
    wait_for_archive
    keel-postgresql-backup backup --full
    each_table 2 'insert into t%s values (2)'
    keel-postgresql-backup backup
    fails_with 'sftp error [4]' plain_pgbackrest restore --pg1-path "${data%/*}/plain" --job-retry 0
    expect_orders 1 latest
    [ "$(sql 'select (select count(*) from t3999), (select count(*) from t4000)' --host "$copy")" = '2|1' ]
}

dropped_connections() {
    use_sftp
    sql 'create table filler as select gen_random_uuid() from generate_series(1, 1000000)'
    wait_for_archive
    keel-postgresql-backup backup --full
    for _ in $(seq 50); do echo 'insert into orders values (2); select pg_switch_wal();'; done | as_postgres psql -Xq >/dev/null
    wait_for_archive
    keel-postgresql-backup flush

    expect_orders 51 latest &
    restore=$!
    until first=$(find "$copy/data/base" -type f -size +0 -print -quit) && [ "$first" ]; do sleep 0.02; done
    stop_sftp
    [ ! -e "$copy/log" ]
    born=$(stat --format %w "$first")
    sleep 3
    start_sftp
    until grep -q 'consistent recovery state' "$copy/log"; do sleep 0.05; done
    stop_sftp
    sleep 3
    [ "$(grep -c 'redo done' "$copy/log")" = 0 ]
    start_sftp
    wait "$restore"
    [ "$(stat --format %w "$first")" = "$born" ]
}

damaged_page() {
    options='"repo1-retention-full-type": "count", "repo1-retention-full": 1,' use_directory
    file=$(sql "select pg_relation_filepath('orders')")
    sql 'create table later as select 7'
    printf evil | dd of="$data/$file" bs=1 seek=8184 conv=notrunc
    fails_with "$file" keel-postgresql-backup backup --full
    fails_with "damaged pages in $file" /etc/keel/checks.d/postgresql-pages
    [ "$(count_backups)" = 2 ]
    fails_with 'The restored data is damaged' recover latest

    # A real restore starts from the sound backup, and still has the newest commit.
    copy=${data%/*}/copy
    recover latest
    [ "$(sql 'select * from orders, later' --host "$copy")" = '1|7' ]

    sql 'drop table orders'
    fails_with 'backup --full' /etc/keel/checks.d/postgresql-pages
    keel-postgresql-backup backup --full
    /etc/keel/checks.d/postgresql-pages
    [ "$(count_backups)" = 1 ]
}

older_backups() {
    use_directory
    old=$(echo /mnt/backup/backup/keel/*F)
    sql 'insert into orders values (2)'
    segment=$(sql 'select pg_walfile_name(pg_switch_wal())')
    keel-postgresql-backup backup --full
    keel-postgresql-backup verify | grep 'is sound.$'
    file=$(echo /mnt/backup/archive/keel/*/*/"$segment"-*)
    twin=${file%-*}-$(printf %040d 0).zst
    cp -p "$file" "$twin"
    fails_with "damage in $segment" keel-postgresql-backup verify
    rm "$twin"
    printf evil | dd of="$file" bs=1 seek=40 conv=notrunc
    fails_with "damage in $segment" keel-postgresql-backup verify
    rm "$file"
    keel-postgresql-backup verify | grep 'has a gap before'
    printf evil | dd of="$old/bundle/1" bs=1 seek=9000 conv=notrunc
    fails_with "damage in ${old##*/}" keel-postgresql-backup verify
    fails_with "damage in ${old##*/}" /etc/keel/checks.d/postgresql-repository
    segments=(/mnt/backup/archive/keel/*/*/*.zst)
    oldest=${segments[0]##*/}
    printf evil | dd of="${segments[0]}" bs=1 seek=40 conv=notrunc
    fails_with "damage in ${oldest%-*}" keel-postgresql-backup verify
}

lost_backups() {
    check=/etc/keel/checks.d/postgresql-repository
    use_directory
    keel-postgresql-backup backup --full
    grep -B 1 ' expire --' "$source/docs/postgresql-repair.md" | sh -e
    keel-postgresql-backup verify | grep 'is sound.$'

    keel-postgresql-backup backup --full
    lost=$(basename "$(realpath /mnt/backup/backup/keel/latest)")
    sql 'insert into orders values (2)'
    keel-postgresql-backup backup
    rm -r "/mnt/backup/backup/keel/$lost"
    keel-postgresql-backup summary
    fails_with "has lost the backup $lost and 1 more" "$check"
    expect_orders 2 latest
    fails_with 'is not later than latest backup' plain_pgbackrest backup --type diff --log-level-console error
    keel-postgresql-backup backup | grep 'Created the backup .*F.$'
    [ "$(plain_pgbackrest info | grep -c "backup: $lost")" = 0 ]

    # Another host has no records of its own.
    rm /var/lib/keel-postgresql-backup/*.json
    fails_with "has lost the backup $lost and 1 more" keel-postgresql-backup verify

    # pgBackRest takes the newest backup for a running one if its directory is empty.
    emptied=$(realpath /mnt/backup/backup/keel/latest)
    find "$emptied" -type f -delete
    fails_with "has lost the backup $(basename "$emptied")" keel-postgresql-backup verify

    rm -r /mnt/backup/backup/keel/*F
    fails_with 'has lost the backup' keel-postgresql-backup verify
    keel-postgresql-backup backup
    fails_with 'has lost the backup' "$check"
}

new_tablespace() {
    use_directory
    install -d -o postgres -m 700 /tmp/fast
    sql "create tablespace fast location '/tmp/fast'"
    sql 'drop tablespace fast'
    rm -r /tmp/fast # On a host, the copy's unit cannot write there.
    sql 'insert into orders values (2)'
    keel-postgresql-backup flush
    fails_with 'cannot replay CREATE TABLESPACE' recover latest
    keel-postgresql-backup backup
    expect_orders 2 latest
}

clock_ahead() {
    use_directory
    keel-postgresql-backup backup --full
    mv /usr/bin/pgbackrest /usr/local/bin
    printf '%s\n' '#!/bin/sh' 'NO_FAKE_STAT=1 exec faketime -f +1y /usr/local/bin/pgbackrest "$@"' |
        install /dev/stdin /usr/bin/pgbackrest
    keel-postgresql-backup backup --full
    [ "$(count_backups)" = 3 ]
    # pgBackRest's own rule leaves only the newest.
    plain_pgbackrest expire
    [ "$(count_backups)" = 1 ]
}

first_run() {
    mount -m -t tmpfs tmpfs /mnt/backup
    options='"proces-max": 8,' fails_with "invalid option 'proces-max'" configure /mnt/backup
    fails_with 'CA certificate' configure s3://localhost/pail/keel
    fails_with s3://s3.REGION.amazonaws.com/BUCKET/PATH configure s3://my-bucket/keel
    options='"repo1-block": true,' configure /mnt/backup

    # Hold the archiver's lock until the repository exists.
    locks=/var/lib/keel-postgresql-backup/lock
    install -d -o postgres "$locks"
    as_postgres flock "$locks/keel-archive-1.lock" sh -c 'touch /tmp/locked; until [ -d /mnt/backup/backup ]; do sleep 0.2; done' &
    until [ -e /tmp/locked ]; do sleep 0.1; done
    fails_with 'unable to acquire lock' plain_pgbackrest stanza-create
    keel-postgresql-backup begin

    echo 18 >"$programs/version"
    fails_with 'backups of PostgreSQL 17, and this host has 18' configure /mnt/backup
}

missing_extension() {
    sql "create extension vector; create table points as select '[1,2]'::vector"
    use_directory
    as_postgres python3 "$programs/extensions.py" /run/postgresql
    dpkg --remove postgresql-17-pgvector
    fails_with 'lacks the extension vector' as_postgres python3 "$programs/extensions.py" /run/postgresql
    fails_with postgresql_packages recover latest
    copy=${data%/*}/copy recover latest | grep 'Warning: This host lacks the extension vector'
}

default_role() {
    sql 'create user app'
    sql 'create database app owner app'
    sql 'alter database app set role app'
    use_directory
    recover latest | grep 'All tables can be read'
}

new_passwords() {
    sql 'create user replicator; create extension pg_stat_statements'
    echo 'shared_preload_libraries = pg_stat_statements' >>"$data/postgresql.conf"
    use_directory
    copy=${data%/*}/copy recover latest
    as_postgres pg_ctl stop -D "$data" --mode immediate
    rm -r "$data"
    keel-postgresql-backup adopt <<<'{"superuser": "kx7Qw", "replication": "kx7Qw"}'
    as_postgres pg_ctl start -D "$data" -l /tmp/log
    log_in replicator kx7Qw
    sql 'select query from pg_stat_statements' >/tmp/statements
    grep 'alter system reset' /tmp/statements
    [ "$(grep -cE 'kx7Qw|SCRAM' /tmp/statements)" = 0 ]
}

# Runs the statement $2 for every $1-th of 4000 tables.
each_table() {
    as_postgres psql -Xq <<<"select format('$2', n) from generate_series(1, 4000, $1) n \gexec"
}

# A backup and a flush wait only 30 s for their log, which a busy machine can need for a long queue.
wait_for_archive() {
    while compgen -G "$data/pg_wal/archive_status/*.ready" >/dev/null; do sleep 0.5; done
}

count_backups() { keel-postgresql-backup list | grep -c ' MB '; }

plain_pgbackrest() {
    as_postgres /usr/bin/pgbackrest --config /etc/keel-postgresql-backup/pgbackrest.conf --stanza keel "$@"
}

use_sftp() {
    useradd --create-home --password '*' store
    ssh-keygen -q -t ed25519 -N '' -f /tmp/key
    install -D -m 644 /tmp/key.pub /home/store/.ssh/authorized_keys
    mkdir /run/sshd
    start_sftp
    ssh_key=$(sed -z 's/\n/\\n/g' /tmp/key) host_keys=$(cat /etc/ssh/ssh_host_*.pub | tr '\n' ' ') \
        configure sftp://store@127.0.0.1/home/store/keel
    keel-postgresql-backup begin
}

# systemd gives sshd this limit.
start_sftp() { prlimit --nofile=1024 /usr/sbin/sshd -o UsePAM=no; }

# The sandbox has a PID namespace of its own.
stop_sftp() { pkill -KILL '^sshd'; }
