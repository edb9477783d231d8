-- Searches.
SELECT id FROM books WHERE title LIKE 'The%' OR title ILIKE '%üBER%' ORDER BY id
SELECT id FROM books WHERE title LIKE '%100\%' OR title LIKE '%!_%' ESCAPE '!' ORDER BY id
SELECT id FROM books WHERE title NOT ILIKE '%' || 'TALE' || '%' ORDER BY id
SELECT id, code LIKE 'c1', code LIKE 'c1__', code ~ '1$', code = 'c1' FROM books ORDER BY id
SELECT name FROM members WHERE name LIKE ANY (ARRAY['a%', '%2']) ORDER BY 1
SELECT name FROM members WHERE name SIMILAR TO '(ada|bo)[0-9]+' AND name NOT SIMILAR TO '%#%' ESCAPE '#' ORDER BY 1
SELECT name FROM members WHERE name ~ '^(ada|bo)\d$' OR city ~* 'ROME' AND name !~ '[47]' ORDER BY 1
SELECT name FROM members WHERE name ^@ 'bo' OR starts_with(city, 'os') ORDER BY 1
SELECT id FROM books WHERE id LIKE '1%' -- fails
SELECT 'ab' LIKE 'a\' -- fails
SELECT 'a' ~ '(' -- fails
-- Labels.
SELECT name || ' (' || city || ')', concat(name, ' ', city, id, true), concat_ws(', ', city, name, joined) FROM members ORDER BY id
SELECT 'No. ' || id, price || ' EUR', is_rare || '', code || '|', concat(code, '|'), 'x' || details::text FROM books ORDER BY id
SELECT 1 || 2 -- fails
SELECT format('%-8s|%5s|%I|%L', name, id, name || ' x', city) FROM members ORDER BY id
SELECT lpad(id::text, 4, '0'), rpad(title, 9, '.'), initcap(title), upper(title), lower(code) FROM books ORDER BY id
SELECT left(title, 3), right(title, -2), reverse(title), repeat('*', id::int % 3), translate(title, 'aeT', 'ä') FROM books ORDER BY id
SELECT length(title), length(code), octet_length(code), char_length(title), bit_length(title), length(cover) FROM books ORDER BY id
SELECT quote_ident(title), quote_literal(price), quote_nullable(title), quote_nullable(is_rare) FROM books ORDER BY id
SELECT city, string_agg(name, ', ' ORDER BY name DESC) FROM members GROUP BY city ORDER BY city
SELECT string_agg(DISTINCT city, '/' ORDER BY city), string_agg(city, NULL ORDER BY id) FROM members
SELECT string_agg(label, ',') FROM nothing
SELECT id, string_agg(code, '+') OVER (ORDER BY id ROWS 1 PRECEDING) FROM books ORDER BY id
-- The forms with key words.
SELECT substring(title FROM 2 FOR 3), substring(title FOR 2), substring(title FROM 3), substr(title, 0, 3) FROM books ORDER BY id
SELECT substring(title FROM '\d+'), substring(title, '(\w+)$'), substring(title FROM '%#"t_l_#"%' FOR '#') FROM books ORDER BY id
SELECT position('e' IN title), strpos(title, ''), overlay(title PLACING '**' FROM 2 FOR 4), overlay(title PLACING 'x' FROM 1) FROM books ORDER BY id
SELECT trim('  a '), trim(LEADING '0' FROM '0010'), trim(TRAILING FROM ' a '), trim(BOTH 'xy' FROM 'xyax'), btrim('xax', 'x')
SELECT substring('abc' FROM 1 FOR -1) -- fails
-- Extraction.
SELECT split_part('ada@example.org', '@', 2), split_part('/a/b/c', '/', -1), replace('a-b-c', '-', '')
SELECT regexp_replace('https://www.example.org/a?b=1', '^https?://(?:www\.)?([^/]+)/.*$', '\1')
SELECT regexp_replace(title, '[^a-z0-9]+', '-', 'gi'), regexp_count(title, '\m\w'), regexp_instr(title, 'e', 1, 2) FROM books ORDER BY id
SELECT (regexp_match(name, '([a-z]+)(\d+)'))[2]::int, regexp_substr(name, '[a-z]', 2) FROM members ORDER BY id
SELECT regexp_matches('a=1&b=&c=3', '(\w)=(\d)?', 'g')
SELECT word, count(*) FROM books, regexp_split_to_table(lower(title), '\W+') AS word GROUP BY 1 ORDER BY 2 DESC, 1
SELECT regexp_split_to_array('a  b c', '\s*'), regexp_match('weeknights', '(week|wee)(night|knights)')
SELECT * FROM string_to_table('a,,b,-', ',', '-') WITH ORDINALITY
SELECT regexp_replace(string => 'aaa', pattern => 'a', replacement => 'b', start => 2)
SELECT parse_ident('Public."My table"'), ascii('ä'), chr(228), to_hex(-1), to_hex(255::bigint)
-- Types.
SELECT title::varchar(4), title::char(9), code::text, code::varchar, title::name, title::"char" FROM books ORDER BY id
SELECT 'ä'::"char", 'ä'::"char"::text, 'ä'::"char"::int, 'ä'::"char" > 'z'::"char", 65::"char", 'abc'::char
SELECT md5(title), encode(sha256(convert_to(title, 'UTF8')), 'base64'), encode(cover, 'hex'), get_byte(cover, 3) FROM books ORDER BY id
SELECT convert_from(decode('w6Q=', 'base64'), 'UTF8'), '\x01'::bytea || 'a', 258::bytea, '\x0102'::bytea::int
SELECT convert_from('\xff', 'UTF8') -- fails
SELECT id, token::text, left(token::text, 8) FROM books WHERE token = 'C4CA4238A0B923820DCC509A6F75849B'
SELECT id FROM books WHERE token = 'none' -- fails
SELECT count(DISTINCT gen_random_uuid()), min(uuid_extract_version(gen_random_uuid())) FROM books
SELECT title COLLATE "C", lower(title) FROM books ORDER BY upper(title) COLLATE "C", id
SELECT crc32(cover), crc32c(title::bytea) FROM books
