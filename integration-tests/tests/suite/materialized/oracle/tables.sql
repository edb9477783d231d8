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
