# test_database.py runs one of these stories in its sandbox. $1 is the story's name.
PS4='+ \t '
set -euxo pipefail

source=/run/source
files=$source/ansible/roles/postgresql_backup/files
library=/usr/local/lib/keel-postgresql-backup
data=/var/lib/postgresql/17/keel
copy=/var/lib/postgresql/17/keel-test
PATH=/usr/local/sbin:/usr/lib/postgresql/17/bin:$PATH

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

    grep -B 1 ' expire --' "$source/docs/postgresql-backup.md" | sh -e
    keel-postgresql-backup backup --if-due | grep "Archived $segment"
    /etc/keel/checks.d/postgresql-archive-gap
    expect_orders 2 latest
}

dropped_log() {
    use_directory
    chmod 0 /mnt/backup
    for _ in $(seq 70); do echo 'select pg_current_xact_id(), pg_switch_wal();'; done | as_postgres psql -Xq >/dev/null
    until grep -q 'dropped 0000' /tmp/log; do
        sql 'select pg_current_xact_id(), pg_switch_wal()'
        sleep 0.5
    done
    fails_with 'has had a gap' /etc/keel/checks.d/postgresql-archive-gap
    sql 'insert into orders values (2)'
    chmod 777 /mnt/backup
    keel-postgresql-backup backup --if-due | grep 'Created the backup'
    /etc/keel/checks.d/postgresql-archive-gap
    expect_orders 2 latest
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

failed_rewind() {
    render rewind.j2 >/tmp/rewind
    as_postgres pg_ctl stop -D "$data"
    as_postgres pg_checksums --enable --no-sync "$data"
    cp -a "$data" "$copy"
    touch "$copy/standby.signal"
    as_postgres pg_ctl start -D "$copy" -l /tmp/standby -o --port=5433
    as_postgres pg_ctl promote -D "$copy"
    sql 'insert into orders values (2); checkpoint' --port 5433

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
    render checks/slots.j2 >/tmp/check
    install -m 644 "$source/ansible/roles/postgresql/files/drop-lost-slots" /tmp
    sql "alter system set max_slot_wal_keep_size = '2MB'"
    sql "select pg_reload_conf(), pg_create_physical_replication_slot('c', true)"
    while sh /tmp/check; do sql 'select pg_current_xact_id(), pg_switch_wal(); checkpoint'; done

    # A standby that was copied again streams through the useless slot.
    as_postgres pg_basebackup --checkpoint fast --write-recovery-conf -D "$copy"
    as_postgres pg_ctl start -D "$copy" -l /tmp/standby -o '--port=5433 --primary_slot_name=c'
    until [ "$(sql 'select state from pg_stat_replication')" = streaming ]; do sleep 0.2; done
    sql "select pg_create_physical_replication_slot('b', true)"
    fails_with 'postgresql-slots --drop' sh /tmp/check
    sh /tmp/check --drop
    [ "$(sql 'select slot_name from pg_replication_slots')" = b ]
}

# Do what the playbook does, but without systemd and Patroni.
set_up() {
    cd "$files" # Outside the sandbox, the script ends here.
    mkdir -p "$library" /etc/keel
    cp -r pgbackup pgbackrest-push "$library"
    install keel-postgresql-backup /usr/local/sbin
    chmod -R a+rX "$library"
    chmod 755 /
    cd /
    echo '127.0.0.1 localhost' >/etc/hosts
    install -d -o postgres /run/postgresql "${data%/*}"
    mount -t tmpfs -o size=2G tmpfs "${data%/*}" # A restore wants 1 GB of spare room.
    as_postgres initdb --no-sync --auth peer --wal-segsize 1 "$data" \
        -c archive_mode=on -c "archive_command=$library/pgbackrest-push %p 64"
    as_postgres pg_ctl start -D "$data" -l /tmp/log
    sql 'create table orders as select 1'

    # This host has Patroni's lock as long as the file `primary` exists.
    install -D /dev/null /tmp/patroni/primary
    echo 'connect_address: "127.0.0.1:8008"' | install -m 644 /dev/stdin /etc/patroni/config.yml
    python3 -m http.server --bind 127.0.0.1 --directory /tmp/patroni 8008 &>/dev/null &
    until curl -fs http://127.0.0.1:8008/primary; do sleep 0.2; done
}

render() {
    sed -e 's|{{ _keel_pg_header }}||; s|{{ _keel_pg_version }}|17|; s|{{ _keel_pg_library }}|/tmp|' \
        -e "s|{{ _keel_pg_data }}|$data|" "$source/ansible/roles/postgresql/templates/$1"
}

use_directory() {
    install -d -o postgres /mnt/backup
    fails_with 'own disk' configure /mnt/backup
    mount -t tmpfs -o size=32M tmpfs /mnt/backup
    configure /mnt/backup
    keel-postgresql-backup begin
}

# Without job-retry, pgBackRest would repeat each failing step for 30 s.
configure() {
    keel-postgresql-backup configure <<JSON
{"repository": "$1", "passphrase": "p #=x", "is_new_database": false,
 "s3_key": "id", "s3_secret": "se/+cret", "s3_region": "us-east-1",
 "keep_days": 14, "queue_mb": 64, "test_days": 7,
 "options": {"repo1-storage-ca-file": "/tmp/ca", "job-retry": 0}}
JSON
}

recover() {
    rm -rf "$copy"
    install -d -o postgres "$copy"
    keel-postgresql-backup recover keel-test "$1"
}

# $1 is the number of rows, and $2 is the time of the restore.
expect_orders() {
    recover "$2"
    [ "$(sql 'select count(*) from orders' --host "$copy")" = "$1" ]
}

# The text $1 must be in the part of the output that keel shows of a check.
fails_with() {
    if output=$(set +x; "${@:2}" 2>&1); then return 1; fi
    [[ ${output:0:300} == *"$1"* ]]
}

sql() { as_postgres psql -XAtq -c "$@"; }

as_postgres() { setpriv --reuid postgres --regid postgres --init-groups "$@"; }

set_up
"$1"
