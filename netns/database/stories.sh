# test_database.py runs a story in its sandbox. $1 is the file with the story, and $2 is its name.
PS4='+ \t '
set -euxo pipefail

source=/run/source
files=$source/ansible/roles/postgresql_backup/files
programs=/usr/local/lib/keel-postgresql
library=/usr/local/lib/keel-postgresql-backup
data=/var/lib/postgresql/17/keel
copy=/var/lib/postgresql/17/keel-test
PATH=/usr/local/sbin:/usr/lib/postgresql/17/bin:$PATH

# Do what the playbook does, but without systemd and Patroni.
set_up() {
    cd "$files" # Outside the sandbox, the script ends here.
    mkdir -p "$library" /etc/keel
    playbook_program install >/dev/null <<<"{\"files\": {\"$programs/version\": \"17\"}, \"dry_run\": false}"
    install pgbackrest-* "$library"
    chmod a+rX "$library"
    chmod 755 /
    cd /
    echo '127.0.0.1 localhost' >/etc/hosts
    install -d -o postgres /run/postgresql "${data%/*}"
    mount -t tmpfs -o size=2G tmpfs "${data%/*}" # A restore wants 1 GB of spare room.
    as_postgres initdb --no-sync --auth-local peer --auth-host md5 --data-checksums -c password_encryption=scram-sha-256 \
        --wal-segsize 1 "$data" \
        -c archive_mode=on -c "archive_command=$library/pgbackrest-push %p 4096"
    as_postgres pg_ctl start -D "$data" -l /tmp/log
    sql 'create table orders as select 1'

    # This host has Patroni's lock as long as the file `primary` exists.
    install -D /dev/null /tmp/patroni/primary
    install -m 644 /dev/stdin /etc/patroni/config.yml <<YAML
{name: a, restapi: {connect_address: "127.0.0.1:8008", authentication: &account {username: a, password: a}},
 postgresql: {authentication: {superuser: *account, replication: *account}}}
YAML
    python3 -m http.server --bind 127.0.0.1 --directory /tmp/patroni 8008 &>/dev/null &
    until curl -fs http://127.0.0.1:8008/primary; do sleep 0.2; done
}

# Runs a program from the source, as the action keel.cluster.postgresql_program does.
playbook_program() {
    PYTHONPATH=$source/ansible/programs python3 -Bc \
        'import sys; from keel_postgresql.programs import main; sys.exit(main(sys.argv[1:]))' "$@"
}

render() {
    sed -e 's|{{ _keel_pg_header }}||; s|{{ _keel_pg_version }}|17|' -e "s|{{ _keel_pg_library }}|$programs|" \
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
 "keep_days": 14, "queue_mb": 4096, "archive_seconds": 30, "test_days": 7, "verify_days": 7,
 "ssh_key": "${ssh_key:-}", "host_keys": "${host_keys:-}",
 "options": {${options:-} "repo1-storage-ca-file": "/tmp/ca", "job-retry": 0}}
JSON
}

recover() {
    rm -rf "$copy"
    install -d -o postgres "$copy"
    keel-postgresql-backup recover "${copy##*/}" "$1"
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

# $1 is the user, and $2 is the password.
log_in() { setsid --wait psql -XW --host 127.0.0.1 --username "$1" -c '' postgres <<<"$2"; }

. "$source/netns/database/$1.sh"
set_up
"$2"
