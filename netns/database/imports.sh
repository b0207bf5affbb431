# Stories about keel-postgresql-import. The other server has the port 5433.

import_from_server() {
    start_other_server
    sql "alter user postgres password 'own'"
    address='postgresql://postgres@127.0.0.1:5433/Shop%20%22one%22'
    fails_with 'every user of this host can see' keel-postgresql-import "${address/@/:x@}"
    fails_with 'does not accept the user or the password' keel-postgresql-import "$address" <<<wrong
    keel-postgresql-import "$address" <<<'a:b\c' | tee /tmp/output
    grep '3 tables and 1002 rows. Every table has as many rows as on the other server' /tmp/output
    grep 'refuse them: legacy' /tmp/output
    log_in postgres own
    log_in "o'app;" secret
    [ "$(sql "select pg_has_role('o''app;', 'readers', 'member')")" = t ]
    whole=(as_postgres pg_dump --create --restrict-key same "$shop")
    diff <("${whole[@]}") <("${whole[@]}" --port 5433)
    fails_with 'never overwrites' keel-postgresql-import "$address"

    # An application still writes.
    as_postgres psql -Xq --port 5433 "$shop" <<<'insert into parts values (1) \watch 0.1' >/dev/null &
    fails_with 'The row counts differ' import_errors "$address" --into second <<<'a:b\c'
    [ "$(sql 'select count(*) from pg_database')" = 4 ]
}

# No write changes a row count. Writes to another database, and a vacuum, do not count.
forgotten_writer() {
    sql 'create database old'
    as_postgres psql -Xq --set ON_ERROR_STOP=1 old <<'SQL'
create table updated as select 1 as id;
create table deleted as table updated;
create unlogged table truncated as table updated;
create table altered ();
create sequence numbers;
select nextval('numbers'), lo_from_bytea(7, 'old');
-- The load stops at this view until the writer has ended.
create function pause() returns integer language plpgsql as $$ begin
    while current_database() <> 'old' and pg_stat_file('/tmp/written', true) is null loop perform pg_sleep(0.1); end loop;
    return 1;
end $$;
create materialized view paused as select public.pause();
SQL
    import_errors dbname=old --into new >/tmp/output &
    import=$!
    until sql 'select wait_event from pg_stat_activity' | grep PgSleep; do sleep 0.2; done
    as_postgres psql -Xq --set ON_ERROR_STOP=1 old <<'SQL'
update updated set id = 2;
delete from deleted; insert into deleted values (2);
truncate truncated; insert into truncated values (2);
alter table altered add note text;
select nextval('numbers'), lo_put(7, 0, 'new');
alter database old set work_mem = '7MB';
SQL
    touch /tmp/written
    if wait $import; then return 1; fi
    for part in 'table data public.'{updated,deleted,truncated} 'table public.altered' \
        'sequence set public.numbers' 'large objects' 'database properties old'; do
        grep -Fx "  $part" /tmp/output
    done

    as_postgres psql -Xq <<<'insert into orders values (1) \watch 0.2' >/dev/null &
    as_postgres psql -Xq old <<<'vacuum analyze \watch 1' >/dev/null &
    keel-postgresql-import dbname=old --into new | grep 'has found no change'
}

import_from_dumps() {
    start_other_server
    cd /root # The user postgres cannot read this directory.
    dump=(as_postgres pg_dump --port 5433 "$shop")
    as_postgres pg_dumpall --port 5433 --roles-only >users
    "${dump[@]}" --format custom >custom
    "${dump[@]}" --format tar >tar
    "${dump[@]}" >plain
    gzip <plain >plain.gz
    "${dump[@]}" --format directory --file /tmp/directory

    fails_with 'give --users' import_errors custom
    fails_with 'add `--into NAME`' import_errors plain
    for file in custom tar plain plain.gz /tmp/directory; do
        keel-postgresql-import "$file" --users users --into "$file" | grep '1002 rows. Every table'
    done
    "${dump[@]}" --inserts >inserts
    keel-postgresql-import inserts --into inserts | grep '3 of the tables were not compared'

    before=$(sql 'select datname from pg_database')
    for file in custom plain plain.gz; do
        head --bytes $(($(stat --format %s "$file") / 2)) "$file" >short
        fails_with incomplete import_errors short --into short
    done
    as_postgres pg_dumpall --port 5433 --clean >all
    fails_with 'could overwrite' import_errors all --into all
    dpkg --remove postgresql-17-pgvector
    if import_errors custom >/tmp/output; then return 1; fi
    grep postgresql_packages /tmp/output
    [ "$(sql 'select datname from pg_database')" = "$before" ]
}

interrupted_import() {
    as_postgres pg_dump >/tmp/dump
    { cat /tmp/dump && echo 'select pg_sleep(600);'; } >/tmp/slow
    keel-postgresql-import /tmp/slow --into app &
    until sql 'select wait_event from pg_stat_activity' | grep PgSleep; do sleep 0.2; done
    fails_with 'Another import' import_errors /tmp/dump --into app
    kill -KILL $!
    wait $! || true

    fallocate --length 1600M "${data%/*}/filler"
    fails_with 'make room' import_errors /tmp/slow --into app
    rm "${data%/*}/filler"
    keel-postgresql-import /tmp/dump --into app
    [ "$(sql 'select count(*) from orders' app)" = 1 ]
    [ "$(sql 'select count(*) from pg_database')" = 4 ]
}

unusual_databases() {
    as_postgres psql -Xq --set ON_ERROR_STOP=1 <<'SQL'
create database odd template template0 encoding SQL_ASCII locale 'C' is_template true;
\connect odd
create table "größe" (id integer);
create materialized view summary as select 1;
create function audit() returns event_trigger language plpgsql as 'begin insert into public."größe" values (1); end';
create event trigger audit on ddl_command_end execute function audit();
alter database odd set default_transaction_read_only = on;
SQL
    keel-postgresql-import dbname=odd --into even | grep 'is read-only'

    # A killed import has left a template, and the host has got a locale since initdb.
    sql 'alter database even rename to "keel: unfinished import"'
    cp -r /usr/lib/locale/{C,xx_XX}.utf8
    sql "select pg_import_system_collations('pg_catalog'); create table words (word text collate \"xx_XX.utf8\")"
    as_postgres pg_dump --format custom --schema public --quote-all-identifiers >/tmp/dump
    keel-postgresql-import /tmp/dump --into words
    gzip /tmp/dump
    fails_with gunzip import_errors /tmp/dump.gz
}

differing_tables() {
    # psql reports no error for a transaction that is never committed.
    { echo 'begin;' && as_postgres pg_dump; } >/tmp/dump
    fails_with 'public.orders: no rows here, 1 in the dump' import_errors /tmp/dump --into app

    # Like an older version, the other server quotes names differently.
    sql 'create database quoting'
    sql 'create table json as select 1; create table "system_user" ()' quoting
    keel-postgresql-import "dbname=quoting options='-c quote_all_identifiers=on'" --into app |
        grep '2 tables and 1 row. Every table'
}

old_dump() {
    dump=$source/tests/database/fakes/imports/recorded/version-13.sql
    sql 'create user app'
    keel-postgresql-import "$dump" --into open | grep 'All users may create tables'
    sql 'set role app; create table later ()' open

    cat "$dump" - >/tmp/closed <<'SQL'
REVOKE ALL ON SCHEMA public FROM PUBLIC;
GRANT USAGE ON SCHEMA public TO PUBLIC;
SQL
    keel-postgresql-import /tmp/closed --into closed
    fails_with 'permission denied' sql 'set role app; create table later ()' closed
}

functions_without_schemas() {
    sql 'create database old'
    as_postgres psql -Xq --set ON_ERROR_STOP=1 old <<'SQL'
create extension unaccent;
create table words as select 'Köln' as word;
-- This version accepts the index and the view only with a search path, which older ones do not need.
create function "Plain"(text) returns text immutable language sql set search_path = public as 'select unaccent($1)';
create function total() returns bigint language plpgsql set search_path = public
    as 'begin return (select count(*) from words); end';
create index on words ("Plain"(word));
create materialized view summary as select total();
alter function "Plain" reset all;
alter function total reset all;
SQL
    for function in '"Plain"' 'public.total()'; do
        if import_errors dbname=old --into new >/tmp/output; then return 1; fi
        grep -F "the function $function names an object without its schema" /tmp/output
        sql "$(grep Hint: /tmp/output | cut -d '`' -f 2)" old
    done
    keel-postgresql-import dbname=old --into new
    [ "$(sql 'refresh materialized view summary; select total from summary' new)" = 1 ]
}

imported_settings() {
    as_postgres psql -Xq --set ON_ERROR_STOP=1 <<'SQL'
create database old;
create user app;
alter database old set synchronous_commit = off;
alter role app set synchronous_commit = local;
alter role app in database old set synchronous_commit = false;
alter database old set debug_parallel_query = on;
update pg_db_role_setting set setconfig = replace(setconfig::text, 'debug_parallel_query', 'force_parallel_mode')::text[];
SQL
    keel-postgresql-import dbname=old --into new | tee /tmp/output
    grep 'lacks the setting force_parallel_mode' /tmp/output
    [ "$(grep -c 'can lose its commits' /tmp/output)" = 3 ]
    sql "$(grep 'can lose its commits' /tmp/output | cut -d '`' -f 2)"
    sql 'drop database old'
    [ "$(sql 'select count(*) from pg_db_role_setting')" = 0 ]
}

import_errors() { { keel-postgresql-import "$@" >/dev/null; } 2>&1; }

start_other_server() {
    shop='Shop "one"'
    as_postgres initdb --no-sync --auth-local peer --auth-host md5 -c password_encryption=scram-sha-256 /tmp/other
    as_postgres pg_ctl start -D /tmp/other -l /tmp/other/log -o --port=5433
    as_postgres psql -Xq --port 5433 --set ON_ERROR_STOP=1 --set "shop=$shop" <<'SQL'
alter user postgres password 'a:b\c';
create role readers;
create user "o'app;" password 'secret' in role readers;
comment on role readers is E'two;\n-- lines';
create user legacy password 'md500000000000000000000000000000000';
create database :"shop" owner "o'app;" template template0 encoding LATIN1 locale 'C';
revoke connect on database :"shop" from public;
comment on database :"shop" is 'the shop';
alter database :"shop" set work_mem = '7MB';
alter role legacy in database :"shop" set work_mem = '9MB';
\connect :"shop"
\encoding UTF8
create extension vector;
create table "Köln 100%" (id serial primary key, note text, point vector);
insert into "Köln 100%" (note, point) select E'\\.\n' || md5(n::text), '[1,2]' from generate_series(1, 1000) n;
alter table "Köln 100%" owner to "o'app;";
create table parts (id integer) partition by list (id);
create table first partition of parts for values in (1);
create table rest partition of parts default;
insert into parts values (1), (2);
SQL
}
