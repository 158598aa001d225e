create table kinds as select 10::smallint small, 10000000000 big, 0.1::real single,
  12345678.5::float wide, true flag, '\x00ff'::bytea bytes, 'a'::char(3) padded,
  'abc'::bytea word, timestamptz '2026-03-01 01:02:03+00' stamp;
create procedure twice(n int, inout y int, inout x varchar) language plpgsql
  as $$ begin y := 2 * n; x := 'done'; end $$;
create function thrice(out y int, n int, out x varchar) language sql as $$ select 3 * n, 'done' $$;
create procedure every(n int, inout a int, inout b float, inout c date, inout d time,
  inout e timestamp, inout f timestamp, inout g boolean, inout h varchar) language plpgsql as $$
begin
  if n = 1 then
    select 10, 1e7, '2026-03-01', '01:02:03', '2026-03-01 01:02:00', '2026-03-01 01:02:03.050',
      true, '1.50' into a, b, c, d, e, f, g, h;
  end if;
end $$;
create procedure store(target text, note text, fails boolean) language plpgsql as $$
begin
  execute format('insert into %I values (1, %L)', target, note);
  commit;
  if fails then raise 'failed'; end if;
end $$;
