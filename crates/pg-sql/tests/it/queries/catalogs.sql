-- The system relations have PostgreSQL's columns.
SELECT c.oid::regclass::text, relkind, relnatts, string_agg(attname || attnotnull, ' ' ORDER BY attnum) FROM pg_class c JOIN pg_attribute ON attrelid = c.oid AND attnum > 0 WHERE relnamespace IN ('pg_catalog'::regnamespace, 'information_schema'::regnamespace) AND relkind IN ('r', 'v') AND relname !~ '^_' GROUP BY c.oid
SELECT oid, relname FROM pg_class WHERE relnamespace = 11 AND relkind = 'r'
SELECT tableoid, tableoid::regclass, nspname FROM pg_namespace WHERE oid IN (11, 2200)
SELECT * FROM pg_namespace n, pg_am -- any rows
SELECT to_jsonb(a) - 'amhandler' FROM pg_am a WHERE amname = 'btree'
SELECT tableoid FROM pg_tables -- fails

-- Tables, columns and keys
SELECT relname, relkind, relam, relnatts, relhasindex, relpersistence, relreplident, relispopulated, relispartition, relacl, reloptions, pg_get_userbyid(relowner), pg_table_is_visible(oid) FROM pg_class WHERE relnamespace = 'public'::regnamespace
SELECT attrelid::regclass, attname, atttypid, attlen, attnum, atttypmod, attbyval, attalign, attstorage, attcompression, attnotnull, atthasdef, attidentity, attgenerated, attisdropped, attislocal, attcollation, attstattarget, format_type(atttypid, atttypmod) FROM pg_attribute JOIN pg_class c ON c.oid = attrelid WHERE relnamespace = 2200 AND attnum > 0
SELECT indexrelid::regclass, indrelid::regclass, indnatts, indnkeyatts, indisunique, indisprimary, indisvalid, indkey, indkey[0], indoption, indcollation, indpred, pg_get_indexdef(indexrelid), pg_get_indexdef(indexrelid, 0, true), pg_get_indexdef(indexrelid, 2, false) FROM pg_index JOIN pg_class c ON c.oid = indrelid WHERE relnamespace = 2200
SELECT a.attname, opcname, opcdefault FROM pg_index i, unnest(i.indkey, i.indclass) k (number, class), pg_attribute a, pg_opclass o WHERE indrelid = 'items'::regclass AND (attrelid, attnum) = (indrelid, number) AND o.oid = class
SELECT conname, contype, conrelid::regclass, conindid::regclass, conkey, confkey, convalidated, conenforced, connoinherit, confupdtype, pg_get_constraintdef(oid) FROM pg_constraint WHERE connamespace = 2200
SELECT (information_schema._pg_expandarray(indkey)).*, information_schema._pg_index_position(indexrelid, 2::smallint) FROM pg_index WHERE indrelid = 'items'::regclass
SELECT information_schema._pg_numeric_precision(information_schema._pg_truetypid(a, t), information_schema._pg_truetypmod(a, t)), information_schema._pg_char_max_length(atttypid, atttypmod) FROM pg_attribute a JOIN pg_type t ON t.oid = atttypid WHERE attrelid IN ('books'::regclass, 'loans'::regclass) AND attnum > 0
SELECT * FROM pg_tables WHERE schemaname = 'public'
SELECT * FROM pg_indexes WHERE schemaname = 'public'
SELECT relid::regclass, schemaname, relname FROM pg_stat_user_tables
SELECT table_catalog, table_name, table_type, is_typed FROM information_schema.tables WHERE table_schema = 'public'
SELECT to_jsonb(c) - 'is_updatable' FROM information_schema.columns c WHERE table_schema = 'public'
SELECT * FROM information_schema.element_types WHERE object_schema = 'public'
SELECT * FROM information_schema.table_constraints WHERE table_schema = 'public' AND constraint_type = 'PRIMARY KEY'
SELECT * FROM information_schema.key_column_usage WHERE table_schema = 'public'
SELECT * FROM information_schema.constraint_column_usage WHERE table_schema = 'public' AND constraint_name LIKE '%pkey'
SELECT * FROM information_schema.character_sets
SELECT catalog_name, schema_name FROM information_schema.schemata WHERE schema_name <> 'pg_toast'

-- Types and routines
SELECT oid, typname, typlen, typbyval, typtype, typcategory, typispreferred, typdelim, typelem, typarray, typinput, typoutput, typreceive, typsend, typalign, typstorage, typcollation, format_type(oid, NULL), format_type(oid, -1) FROM pg_type WHERE oid IN (16, 17, 18, 19, 20, 21, 22, 23, 24, 25, 26, 27, 28, 30, 114, 194, 199, 700, 701, 705, 1003, 1007, 1009, 1014, 1016, 1042, 1043, 1082, 1083, 1114, 1184, 1186, 1266, 1700, 2205, 2249, 2278, 2287, 2950, 3802, 4072)
SELECT t.typname, p.proname FROM pg_type t JOIN pg_proc p ON p.oid = t.typreceive WHERE t.typname IN ('int4', '_int4', 'jsonb')
SELECT format_type(1700, 655366), format_type(1700, 329730), format_type(1015, 14), format_type(1184, 3), format_type(1186, 2147418114), format_type(23, NULL), format_type(NULL, 1), format_type(0, 0), format_type(1, 0)
SELECT name::regtype FROM unnest(ARRAY['int', 'INT8', 'decimal(4, 1)', 'float(10)', 'float', 'char', '"char"', 'varchar(3)[]', '_text', 'pg_catalog.bool', 'timestamp(3) with time zone', 'double  precision', 'integer array']) name
SELECT 'missing'::regtype -- fails
SELECT pg_typeof(1), pg_typeof(1.5), pg_typeof('a'), pg_typeof(NULL), pg_typeof(tags), pg_typeof(ROW(1, 2)) FROM books LIMIT 1
SELECT oid::regprocedure, oid::regproc, prokind, proretset, proisstrict, proargtypes, proargmodes, proargnames, pg_get_function_result(oid), pg_get_function_arguments(oid) FROM pg_proc WHERE proname IN ('sqrt', 'row_number', 'bool_and', 'concat', 'pg_get_keywords')
SELECT aggfnoid, aggkind, aggnumdirectargs FROM pg_aggregate WHERE aggfnoid IN ('bool_or'::regproc, 'mode'::regproc)
SELECT oid::regoperator, oprkind, oprresult::regtype FROM pg_operator WHERE oprname = '-' AND oprright = 'smallint'::regtype AND oprleft IN (0, 21)
SELECT casttarget::regtype, castcontext FROM pg_cast WHERE castsource = 'date'::regtype
SELECT 'abs(int)'::regprocedure, '+(int,int)'::regoperator, to_regproc('abs'), to_regprocedure('abs(text)')
SELECT 'abs'::regproc -- fails
SELECT 'array_in(cstring,oid,integer)'::regprocedure, 'numeric_recv'::regproc::regprocedure, 'trigger'::regtype
SELECT typname[0], typname[4], typname[5], typname[64], typname[-1] FROM pg_type WHERE oid = 1007
SELECT * FROM pg_get_keywords()
SELECT * FROM pg_timezone_names WHERE name IN ('UTC', 'Europe/Oslo', 'Australia/Sydney', 'Asia/Kathmandu')
SELECT collname, collprovider, collencoding, collcollate, colllocale FROM pg_collation WHERE oid IN (100, 811, 950)

-- Names
SELECT 'BOOKS'::regclass, ' public . "books" '::regclass, 'oracle.public.books'::regclass, 'pg_class'::regclass::oid, 'information_schema.tables'::regclass, 1::regclass, 'postgres'::regrole
SELECT to_regclass('missing'), to_regclass('missing.books'), to_regclass('books_pkey'), to_regtype('hstore'), to_regnamespace('public'), to_regrole('missing')
SELECT 'missing'::regclass -- fails
SELECT 'missing'::regnamespace -- fails
SELECT 'a b'::regclass -- fails
SELECT '"books'::regclass -- fails
SELECT obj_description('books'::regclass, 'pg_class'), col_description('books'::regclass, 1), pg_get_serial_sequence('books', 'id'), pg_get_viewdef('books'::regclass), pg_get_userbyid(1), pg_table_is_visible(1)
SELECT classoid::regclass, description, obj_description(objoid, 'pg_namespace'), obj_description(objoid, 'pg_type') FROM pg_description WHERE objoid = 2200
SELECT grantee = 0, privilege_type FROM pg_namespace, aclexplode(nspacl) WHERE nspname = 'public'

-- The session and its privileges
SELECT current_database(), current_catalog, current_user, session_user, user, current_schema, current_schemas(true), current_schemas(false), pg_is_in_recovery(), pg_client_encoding(), version() LIKE 'PostgreSQL 18.%'
SELECT datname, pg_encoding_to_char(encoding), datcollate, datlocprovider, datlocale, datallowconn FROM pg_database WHERE datname = current_database()
SELECT usename, state FROM pg_stat_activity WHERE pid = pg_backend_pid()
SELECT current_setting('search_path'), current_setting('Server_Version_Num')::int / 10000, current_setting('a.b', true)
SELECT current_setting('missing') -- fails
SELECT has_table_privilege('books', 'select'), has_table_privilege(current_user, 'books'::regclass, 'INSERT, SELECT'), has_column_privilege('books', 'id', 'SELECT'), has_schema_privilege('public', 'USAGE'), has_database_privilege('oracle', 'CONNECT'), pg_has_role('postgres', 'USAGE')
SELECT has_table_privilege('missing', 'SELECT') -- fails
SELECT has_table_privilege('books', 'USAGE') -- fails
SELECT has_column_privilege('books', 'missing', 'SELECT') -- fails
SELECT kind, acldefault(kind::"char", oid)::text FROM pg_roles, unnest('{c,d,f,l,n,r,s,T}'::text[]) kind WHERE rolname = current_user
SELECT grantee = 0, privilege_type, is_grantable FROM aclexplode(acldefault('d', 10))
SELECT * FROM pg_options_to_table(ARRAY['a=1=2', 'b'])
