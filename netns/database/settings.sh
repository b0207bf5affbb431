# Stories about the inventory's users, settings and access rules, and the major version.

hashed_passwords() {
    sql "create user old password 'secret'"
    scram=$(sql "select rolpassword from pg_authid where rolname = 'old'")
    md5=md5$(sql "select md5('secretlegacy')")
    cat >/tmp/request <<JSON
{"sockets": "/run/postgresql", "databases": [], "dry_run": false,
 "users": [{"name": "app", "password": "$scram"}, {"name": "legacy", "password": "$md5"}]}
JSON
    as_postgres python3 "$programs/create_objects.py" </tmp/request
    log_in app secret
    log_in legacy secret
    [ -z "$(as_postgres python3 "$programs/create_objects.py" </tmp/request)" ]
}

access_rules() {
    printf '%s\n' 'host app app b.keel scram-sha-256' 'host app app all scram' 'host app app' |
        playbook_program check-access-rules /usr/lib/postgresql/17/bin off | tee /tmp/objections
    grep 'Rule 2: invalid authentication method "scram"' /tmp/objections
    [ "$(cut -d : -f 1 /tmp/objections | xargs)" = 'Rule 2 Rule 3' ]
}

parameters() {
    check() { playbook_program check-parameters /usr/lib/postgresql/17/bin <<<"$1"; }
    check '{"work_mem": "8MB", "shared_preload_libraries": "pg_stat_statements"}'
    fails_with 'invalid value for parameter "work_mem"' check '{"work_mem": "8 apples"}'
    fails_with 'Patroni does not allow max_connections' check '{"max_connections": "20"}'
    fails_with 'absent is not installed' check '{"shared_preload_libraries": "absent"}'
}

offered_versions() {
    playbook_program describe-versions keep | grep -F '"cluster": [17]'
    mv "$data" "$data.away"
    mkdir /tmp/mirror
    printf 'Package: %s\nVersion: %s\nArchitecture: all\n\n' postgresql 18+293 postgresql-18 18.1-1 \
        postgresql-19-pgvector 1 >/tmp/mirror/Packages
    echo 'deb [trusted=yes] file:/tmp/mirror ./' >/etc/apt/sources.list
    [ "$(playbook_program describe-versions refresh)" = '{"cluster": [], "available": [17, 18], "defaults": [18]}' ]
}
