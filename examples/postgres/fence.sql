-- Fencing for tables. Each writer presents its fencing token, and a write with an older token than
-- an earlier write is rejected. The check runs in the database, so a writer cannot skip it, and no
-- other writer can get between the check and the write.
--
--     psql -f examples/postgres/fence.sql
--
-- A writer sets two variables for its session:
--   quorate.fencing_token     $QUORATE_FENCING_TOKEN: increases with every attempt
--   quorate.fencing_resource  your name for what it writes, such as a table, a partition or a file

CREATE SCHEMA quorate;

CREATE TABLE quorate.fences (
    resource text PRIMARY KEY,
    token bigint NOT NULL
);

-- The trigger function. Locks the resource's fence for the rest of the transaction, so another
-- writer blocks here until this one commits or aborts.
CREATE FUNCTION quorate.guard() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
    mine bigint := nullif(current_setting('quorate.fencing_token', true), '')::bigint;
    what text := nullif(current_setting('quorate.fencing_resource', true), '');
    newest bigint;
BEGIN
    IF mine IS NULL OR what IS NULL THEN
        RAISE EXCEPTION 'table % is fenced: set quorate.fencing_token and quorate.fencing_resource',
            TG_TABLE_NAME USING ERRCODE = 'object_not_in_prerequisite_state';
    END IF;
    INSERT INTO quorate.fences AS fence VALUES (what, mine)
        ON CONFLICT (resource) DO UPDATE SET token = greatest(fence.token, excluded.token)
        RETURNING token INTO newest;
    IF mine < newest THEN
        RAISE EXCEPTION 'fencing token % is stale: % was written by %', mine, what, newest
            USING ERRCODE = 'object_not_in_prerequisite_state';
    END IF;
    RETURN NULL;
END $$;

-- The example table. Add the same trigger to fence any other table.
CREATE TABLE revenue (
    day date,
    country text,
    amount numeric NOT NULL,
    PRIMARY KEY (day, country)
);

CREATE TRIGGER fenced
    BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON revenue
    FOR EACH STATEMENT EXECUTE FUNCTION quorate.guard();
