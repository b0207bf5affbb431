"""Two servers and PostgreSQL's programs, as far as an import uses them.

The directory `recorded` has output of the real programs, which are version 17 unless a name has
another number:

users.sql            pg_dumpall --roles-only
shop.sql             pg_restore --file=-
shop.list            pg_restore --create --list
shop-definition.sql  pg_restore --create --use-list, with the entries about the database
version-13.sql       pg_dump, for a database whose schema public has the default rights
"""
