# Stories about the queries that guard data. queries.py has their steps.

with_standby() {
    sql "create user a superuser password 'a'; create user replicator replication password 'r'"
    as_postgres pg_basebackup --checkpoint fast --no-sync --write-recovery-conf -D "$copy" \
        -d 'host=127.0.0.1 user=replicator password=r application_name=b'
    as_postgres pg_ctl start -D "$copy" -l /tmp/standby \
        -o '--listen_addresses=127.0.0.2 --unix_socket_directories='
    until [ "$(sql 'select state from pg_stat_replication')" = streaming ]; do sleep 0.2; done
    as_postgres env PYTHONPATH="$programs" python3 - "$1" <"$source/netns/database/queries.py"
}

current_standbys() { with_standby current_standbys; }
reports() { with_standby reports; }
waiting_commits() { with_standby waiting_commits; }
followed_timeline() { with_standby followed_timeline; }
