-- Replaces the table in one transaction, so a rerun is safe. The last row becomes the outputs.
create table if not exists zone_counts (country text primary key, zones integer not null);
delete from zone_counts;
insert into zone_counts select key, value from json_each(:counts);
select count(*) as countries, sum(zones > 1) as several from zone_counts;
