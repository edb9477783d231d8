-- Lists the catalog entries from which definition.rs detects unlogged changes, as rows of (kind, OID, value).
-- $1: the captured tables; $2: the names of the scanned columns; $3: the publication; $4: the highest known partition.
-- The xmin of a catalog row changes whenever the row is updated or replaced.
WITH RECURSIVE tree(oid, version, is_attached) AS (
    -- pg_partition_tree would lock every partition.
    SELECT unnest($1::oid[]), NULL::text, false
    UNION ALL
    -- PARTITION OF creates the system columns in the transaction that links the partition to its parent.
    -- ATTACH PARTITION updates the other columns in the command that does so.
    SELECT inhrelid, i.xmin::text, is_attached OR inhrelid > $4::oid AND EXISTS (
        SELECT FROM pg_attribute a WHERE attrelid = inhrelid
        AND CASE WHEN attnum < 0 THEN a.xmin <> i.xmin ELSE a.xmin = i.xmin AND a.cmin = i.cmin END)
    FROM tree JOIN pg_inherits i ON inhparent = tree.oid JOIN pg_class c ON c.oid = inhrelid AND relispartition
), leaves AS (
    SELECT tree.*, relfilenode, relkind, relpersistence FROM tree JOIN pg_class USING (oid) WHERE relkind <> 'p'
), scanned AS (
    SELECT attrelid, attnum, attname, atttypid, atttypmod, xmin::text AS version
    FROM pg_attribute WHERE attrelid = ANY($1) AND attname::text = ANY($2::text[])
), types(oid) AS (
    SELECT atttypid FROM scanned
    UNION
    SELECT unnest(ARRAY[typelem, typbasetype] || ARRAY(SELECT atttypid FROM pg_attribute WHERE attrelid = typrelid))
    FROM types JOIN pg_type USING (oid)
), publication AS (
    SELECT oid, xmin::text AS version FROM pg_publication WHERE pubname::text = $3::text
)
SELECT 'partition', oid, version FROM tree WHERE version IS NOT NULL
UNION ALL
SELECT 'file', oid, relfilenode::text FROM leaves
UNION ALL
SELECT CASE
    WHEN relkind = 'f' OR relpersistence <> 'p' THEN 'unlogged partition'
    WHEN is_attached THEN CASE WHEN pg_relation_size(oid) = 0 THEN 'empty partition' ELSE 'attached partition' END
    WHEN oid > $4 AND relfilenode <> oid THEN 'rewritten partition'
    ELSE 'other partition' END, oid, ''
FROM leaves WHERE version IS NOT NULL
UNION ALL
SELECT 'column', attrelid, concat_ws(' ', attname, attnum, CASE
    WHEN atttypid = ANY('{int2, int4, int8}'::regtype[]) THEN 'integer'
    WHEN atttypid = ANY('{text, varchar}'::regtype[]) THEN 'text'
    ELSE atttypid::text END)
FROM scanned
UNION ALL
SELECT 'column version', attrelid, concat_ws(' ', attnum, version) FROM scanned
UNION ALL
-- The scale of a numeric is a signed number of 11 bits. It is reported with an offset of 1024.
SELECT 'scale', attrelid, CASE
    WHEN atttypid = 'numeric'::regtype THEN CASE WHEN atttypmod < 0 THEN 2048 ELSE ((atttypmod - 4) & 2047) # 1024 END
    WHEN atttypmod < 0 THEN 6
    ELSE atttypmod END::text
FROM scanned WHERE atttypid = ANY('{numeric, time, timetz, timestamp, timestamptz}'::regtype[])
UNION ALL
SELECT 'label', e.oid, enumlabel::text FROM pg_enum e JOIN types ON types.oid = enumtypid
UNION ALL
SELECT 'publication', oid, version FROM publication
UNION ALL
-- The entries that publish the tables or their schemas. pg_publication_namespace does not exist before version 15.
SELECT DISTINCT 'membership', objid, ''
FROM publication p
JOIN pg_depend owner ON owner.refclassid = 'pg_publication'::regclass AND owner.refobjid = p.oid
JOIN pg_depend target USING (classid, objid)
JOIN pg_class c ON c.oid = ANY($1) AND target.refobjid IN (c.oid, relnamespace)
