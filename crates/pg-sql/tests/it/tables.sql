CREATE TABLE members (id int PRIMARY KEY, name text, city text, joined date);
INSERT INTO members
SELECT i, (ARRAY['ada', 'bo', 'cy', 'dee', 'eli'])[1 + i % 5] || i, (ARRAY['oslo', 'rome', NULL])[1 + i % 3],
  date '2023-12-27' + 9 * i
FROM generate_series(1, 8) i;

-- The loans span the start of daylight saving time in America and in Europe.
CREATE TABLE loans (id int PRIMARY KEY, member int, state text, books int, fee numeric(8, 2), weight double precision,
  lent timestamptz, returned timestamptz, due date, opens timestamp);
INSERT INTO loans
SELECT i, nullif(i % 11, 7), (ARRAY['open', 'late', 'done'])[1 + i % 3], 1 + i % 4, nullif(i, 13) * 1.35, i / 4.0,
  timestamptz '2024-03-05 00:00:00.25+00' + i * interval '577 minutes',
  timestamptz '2024-03-05 00:00+00' + nullif(i, 9) * interval '31 hours',
  date '2024-03-01' + i, date '2024-03-01' + i + time '21:30'
FROM generate_series(1, 36) i;

CREATE TABLE books (id bigint PRIMARY KEY, title varchar(40), code char(4), pages smallint, rating real, price numeric,
  is_rare boolean, tags text[], shelves int[], details jsonb, notes json, token uuid, cover bytea, reading interval, closes time);
INSERT INTO books
SELECT i, (ARRAY['The Sea', 'a tale, retold', 'Über 100%', NULL, 'it''s_late'])[1 + i % 5], 'c' || i % 4, nullif(40 * i, 120),
  nullif(i % 6, 0) / 1.25, round(i * 7.255, i % 4), nullif(i % 3, 2) = 1, (ARRAY['new', 'art', 'old art'])[1 + i % 2:i % 4],
  CASE WHEN i % 5 > 0 THEN ARRAY[i % 3, nullif(i % 4, 0)] END,
  CASE WHEN i <> 4 THEN jsonb_build_object('year', 1990 + i % 5, 'author', jsonb_build_object('name', 'n' || i % 3),
    'prizes', to_jsonb((ARRAY['gold', 'silver'])[1:i % 3])) END,
  format('{"b": %s,  "a": [%s, null]}', i, i % 2)::json, md5(i::text)::uuid, int4send(i), i * interval '7 hours', time '17:00' + i * interval '25 minutes'
FROM generate_series(1, 12) i;

-- This table has a composite key, and refers to loans and books that do not exist.
CREATE TABLE items (loan int, position smallint, book bigint, copies int, PRIMARY KEY (loan, position));
INSERT INTO items SELECT 3 * i, p, nullif((5 * i + p) % 15, 0), i * p % 4 FROM generate_series(1, 14) i, generate_series(1, i % 4) p;

-- This table has no key, and has duplicates.
CREATE TABLE visits (member int, branch text, minutes int);
INSERT INTO visits SELECT nullif(i % 5, 0), (ARRAY['north', 'south', NULL])[1 + i % 3], nullif(i % 2, 1) + 30 FROM generate_series(1, 40) i;

CREATE TABLE nothing (id int PRIMARY KEY, label text);
