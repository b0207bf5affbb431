# Stories about a primary that loses commits. forks.py has their steps.

with_fork() {
    render await-primary.j2 | install /dev/stdin /tmp/await-primary
    render server.j2 | install /dev/stdin /tmp/server
    install -d -o postgres /run/postgresql-repair /tmp/patroni
    sql "create user a superuser password 'a'"
    sql 'alter system set archive_mode = off' # Each stop would begin a segment.
    sql "alter system set wal_retrieve_retry_interval = '100ms'"
    sql "alter system set synchronous_standby_names = 'b'"
    # This host is the standby, so the primary moves to another directory and address.
    as_postgres pg_ctl stop -D "$data"
    as_postgres cp -a "$data" "$copy"
    as_postgres touch "$data/standby.signal"
    cat >>"$data/postgresql.conf" <<CONF
primary_conninfo = 'host=127.0.0.2 user=a password=a application_name=b'
restore_command = '/tmp/await-primary %f'
CONF
    printf '%s\n' "listen_addresses = '127.0.0.2'" "unix_socket_directories = ''" >>"$copy/postgresql.conf"
    as_postgres env PYTHONPATH="$programs" python3 - "$1" <"$source/netns/database/forks.py"
}

lost_commit() { with_fork lost_commit; }
overwritten_commit() { with_fork overwritten_commit; }
no_false_fork() { with_fork no_false_fork; }
