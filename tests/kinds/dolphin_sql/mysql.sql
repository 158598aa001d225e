create table kinds (small tinyint, big bigint, single float, wide double, flag tinyint(1),
  bytes blob, padded char(3), word varbinary(9), stamp timestamp null, yr year, one bit(1),
  choice enum('x'), doc json, exact varchar(9) collate utf8mb4_bin, huge bigint unsigned);
insert into kinds values (10, 10000000000, 0.1, 12345678.5, 2, x'00ff', 'a', 'abc',
  '2026-03-01 01:02:03', 2026, 1, 'x', '{"aa":[1,2.5],"b":null}', 'abc', 18446744073709551610);
delimiter //
create procedure twice(n int, out y int, out x varchar(9)) set y = 2 * n, x = 'done' //
create procedure every(n int, out a int, out b double, out c date, out d time, out e datetime,
  out f datetime(3), out g boolean, out h decimal(5, 2))
if n = 1 then
  select 10, 1e7, '2026-03-01', '01:02:03', '2026-03-01 01:02:00', '2026-03-01 01:02:03.050',
    true, 1.5 into a, b, c, d, e, f, g, h;
end if //
create procedure store(target text, note text, fails boolean)
begin
  set @text = concat('insert into ', target, ' values (1, ', quote(note), ')');
  prepare change_rows from @text;
  execute change_rows;
  if fails then signal sqlstate '45000'; end if;
end //
