"""The advice for errors that the real pg_restore has written."""

import pytest

FAILED = "pg_restore: error: could not execute query: ERROR:  "
IN_INDEX = """relation "rates" does not exist
LINE 1: select r from rates
                      ^
QUERY:  select r from rates
CONTEXT:  SQL function "rate" during inlining
Command was: CREATE INDEX t_rate_idx ON public.t USING btree (public.rate(x));
"""
IN_VIEW = """relation "rates" does not exist
LINE 1: select r        from rates
                             ^
QUERY:  select r        from rates
CONTEXT:  PL/pgSQL function public.rate(text) line 1 at SQL statement
Command was: REFRESH MATERIALIZED VIEW public.m;
"""
UNACCENT = """function unaccent(text) does not exist
LINE 1: select unaccent($1)
               ^
HINT:  No function matches the given name and argument types. You might need to add explicit \
type casts.
QUERY:  select unaccent($1)
CONTEXT:  SQL function "Plain" during inlining
Command was: CREATE INDEX "t_Plain_idx" ON public.t USING btree (public."Plain"(x));
"""
ERRORS = {
    "index": (IN_INDEX, '`alter function "rate" set search_path from current;`'),
    "view": (IN_VIEW, "`alter function public.rate(text) set search_path from current;`"),
    "unaccent": (UNACCENT, '`alter function "Plain" set search_path from current;`'),
    "long function": (IN_INDEX.replace("QUERY:", "QUERY:" + " " * 5000), 'function "rate" names'),
    "with its schema": (IN_INDEX.replace("rates", "public.rates"), "dump the whole database"),
    "no function": ('relation "rates" does not exist\n', "dump the whole database"),
    "new keyword": ('syntax error at or near "system_user"\n', "--quote-all-identifiers"),
}


@pytest.mark.parametrize(("error", "hint"), ERRORS.values(), ids=ERRORS)
def test_an_error_gets_one_hint(primary, error, hint):
    primary.load_error = FAILED + error
    _, given = primary.fail(*primary.dump()).split("\nHint: ")
    assert hint in given
