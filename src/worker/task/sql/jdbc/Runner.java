import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.*;
import java.lang.reflect.Constructor;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.math.BigDecimal;
import java.math.BigInteger;
import java.net.*;
import java.sql.*;
import java.time.*;
import java.util.*;
import java.util.concurrent.*;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * Holds one JDBC connection for a task, and makes no decisions about its transaction.
 *
 * <p>A request is a line of tab-separated fields on stdin. Its reply is a line of JSON after
 * {@link #MARK}; all other output is the driver's log. "cancel" is handled at once and has no reply.
 * The end of stdin cancels the statement and rolls back. Java 11 must be able to run this file.
 */
final class Runner {
    private static final String MARK = "\1quorate\1";
    private static final int ROWS_PER_FETCH = 1000;
    private static final int CHARS_PER_REPLY = 256 * 1024;
    private static final int WARNINGS_MAX = 10_000;
    private static final int CAUSES_MAX = 20;
    private static final int CLOSE_SECONDS_MAX = 30;
    private static final Pattern MOMENT =
        Pattern.compile("(\\d{4}-\\d\\d-\\d\\d)(?:[ T]([\\d:.]+) ?(Z|[+-][\\d:]+)?)?");
    private static final Pattern TEMPORAL = Pattern.compile(MOMENT + "|\\d\\d:[\\d:.]+");
    private static final Pattern NUMBER = Pattern.compile("-?\\d+(\\.\\d+)?([eE][+-]?\\d+)?");
    private static final Pattern ZEROS = Pattern.compile("\\.0*$|(\\.\\d*[1-9])0+$");

    private enum Kind {
        BOOL, INTEGER, DECIMAL, FLOAT, DATE, TIME, DATE_TIME, INSTANT, BYTES, JSON, LIST, TEXT, OTHER
    }

    private interface Call<T> {
        T call() throws SQLException;
    }

    /**
     * Breaks a connection whose peer has been silent for 30 s, as explained in the worker's
     * keepalive.rs. JDBC has no setting for this, and hides the driver's sockets.
     */
    private static final class Keepalive {
        private static final int SOL_SOCKET = 1, SO_KEEPALIVE = 9;
        private static final int TCP = 6, KEEPIDLE = 4, KEEPINTVL = 5, KEEPCNT = 6, INFO = 11;
        private static final int USER_TIMEOUT = 18, ESTABLISHED = 1, IDLE_SECONDS = 10;

        private final Constructor<FileDescriptor> descriptor =
            FileDescriptor.class.getDeclaredConstructor(int.class);
        private final Class<?> net = Class.forName("sun.nio.ch.Net");
        private final Method get = net.getDeclaredMethod("getIntOption0",
            FileDescriptor.class, boolean.class, int.class, int.class);
        private final Method set = net.getDeclaredMethod("setIntOption0",
            FileDescriptor.class, boolean.class, int.class, int.class, int.class, boolean.class);

        private Keepalive() throws ReflectiveOperationException {
            descriptor.setAccessible(true);
            get.setAccessible(true);
            set.setAccessible(true);
        }

        static void watch() {
            try {
                for (Keepalive keepalive = null; ; keepalive.scan()) {
                    Thread.sleep(4000);
                    keepalive = keepalive == null ? new Keepalive() : keepalive;
                }
            } catch (ReflectiveOperationException | RuntimeException | InterruptedException error) {
                System.out.println("cannot turn on TCP keepalive; set it in the URL: " + error);
            }
        }

        private void scan() throws ReflectiveOperationException {
            String[] open = new File("/proc/self/fd").list();
            for (String number : open == null ? new String[0] : open) {
                try {
                    configure(descriptor.newInstance(Integer.parseInt(number)));
                } catch (InvocationTargetException notTcp) {
                    continue;
                }
            }
        }

        private void configure(FileDescriptor fd) throws ReflectiveOperationException {
            byte[] info = java.nio.ByteBuffer.allocate(4).order(java.nio.ByteOrder.nativeOrder())
                .putInt((Integer) get.invoke(null, fd, false, TCP, INFO)).array();
            if (info[0] != ESTABLISHED) {
                return;
            }
            // Some drivers turn keepalive on, but leave the system's idle time of two hours.
            set.invoke(null, fd, false, SOL_SOCKET, SO_KEEPALIVE, 1, false);
            if ((Integer) get.invoke(null, fd, false, TCP, KEEPIDLE) > IDLE_SECONDS) {
                set.invoke(null, fd, false, TCP, KEEPINTVL, 5, false);
                set.invoke(null, fd, false, TCP, KEEPCNT, 4, false);
                set.invoke(null, fd, false, TCP, KEEPIDLE, IDLE_SECONDS, false);
            }
            boolean isUnanswered = info[2] > 0 || info[3] >= 3;
            set.invoke(null, fd, false, TCP, USER_TIMEOUT, isUnanswered ? 30_000 : 0, false);
        }
    }

    private Connection connection;
    private boolean isManual;
    private boolean hasManyResults;
    private int fetchSize = ROWS_PER_FETCH;
    private volatile Statement statement;
    private Thread canceller = new Thread();
    private ResultSet cursor;
    private Kind[] kinds;
    /** The position in a batch that caused an error, if it is known. */
    private Integer row;
    private Integer column;

    private Runner() {}

    public static void main(String[] arguments) throws InterruptedException {
        PrintStream out = new PrintStream(new FileOutputStream(FileDescriptor.out), true, UTF_8);
        System.setOut(out);
        System.setErr(out);
        new Thread(Keepalive::watch).start();
        Runner runner = new Runner();
        ExecutorService worker = Executors.newSingleThreadExecutor();
        BufferedReader in = new BufferedReader(new InputStreamReader(System.in, UTF_8));
        try {
            // The final backslash shows that the sender did not die in the middle of a request.
            for (String line; (line = in.readLine()) != null && line.endsWith("\t\\"); ) {
                Iterator<String> request = fields(line.substring(0, line.length() - 1));
                String verb = request.next();
                if (verb.equals("cancel")) {
                    runner.cancel();
                } else {
                    worker.execute(() -> out.print(runner.reply(verb, request)));
                }
            }
        } catch (IOException | Error error) {
            out.println(error);
        }
        worker.execute(() -> runner.reply("close", null));
        worker.shutdown();
        for (int second = 0; second < CLOSE_SECONDS_MAX && !worker.isTerminated(); second++) {
            runner.cancel();
            worker.awaitTermination(1, TimeUnit.SECONDS);
        }
        // A driver's shutdown hook could commit.
        Runtime.getRuntime().halt(0);
    }

    private static Iterator<String> fields(String line) {
        List<String> fields = new ArrayList<>();
        StringBuilder field = new StringBuilder();
        for (int at = 0; at < line.length(); at++) {
            char next = line.charAt(at);
            if (line.startsWith("\\N\t", at)) {
                fields.add(null);
                at += 2;
            } else if (next == '\t') {
                fields.add(field.toString());
                field.setLength(0);
            } else if (next == '\\') {
                field.append("\\\t\n\r".charAt("\\tnr".indexOf(line.charAt(++at))));
            } else {
                field.append(next);
            }
        }
        return fields.iterator();
    }

    private void cancel() {
        Statement running = statement;
        if (running != null && !canceller.isAlive()) {
            canceller = new Thread(() -> optional(() -> { running.cancel(); return 0; }, 0));
            canceller.start();
        }
    }

    /** Returns the fallback if the driver lacks a method. */
    private static <T> T optional(Call<T> call, T fallback) {
        try {
            return call.call();
        } catch (SQLException | RuntimeException | AbstractMethodError unsupported) {
            return fallback;
        }
    }

    private String reply(String verb, Iterator<String> request) {
        List<Object> warnings = new ArrayList<>();
        String result;
        try {
            result = json(object("Ok", handle(verb, request)));
        } catch (Throwable error) {
            cursor = null;
            result = json(object("Err", explain(error)));
        }
        Statement ended = statement;
        if (cursor == null && ended != null) {
            SQLWarning next = optional(ended::getWarnings, null);
            for (; next != null && warnings.size() < WARNINGS_MAX; next = next.getNextWarning()) {
                String level = "00000".equals(next.getSQLState()) ? "notice" : "warning";
                warnings.add(List.of("server " + level, String.valueOf(next.getMessage())));
            }
            statement = null;
            optional(() -> { ended.close(); return 0; }, 0);
        }
        return "\n" + MARK + "[" + result + "," + json(warnings) + "]\n";
    }

    private Object handle(String verb, Iterator<String> request) throws Exception {
        row = column = null;
        switch (verb) {
            case "open": return open(request);
            case "examine": return examine();
            case "execute": return execute(request);
            case "fetch": return fetch(Boolean.parseBoolean(request.next()));
            case "describe": return describe(request);
            case "insert": insert(request); return null;
            case "commit": if (isManual) { connection.commit(); } return null;
            case "rollback": if (isManual) { connection.rollback(); } return null;
            case "ping": return optional(() -> connection.isValid(0), !connection.isClosed());
            case "close":
                // Oracle's driver commits when it is closed.
                handle("rollback", request);
                connection.close();
                return null;
            default: throw new IllegalArgumentException("unknown request " + verb);
        }
    }

    private Object explain(Throwable error) {
        if (error instanceof BatchUpdateException) {
            error = Objects.requireNonNullElse(((SQLException) error).getNextException(), error);
        }
        SQLException sql = error instanceof SQLException ? (SQLException) error : null;
        String message = sql == null || sql.getMessage() == null ? "" + error : sql.getMessage();
        String state = sql == null ? "" : Objects.toString(sql.getSQLState(), "");
        int number = sql == null ? 0 : sql.getErrorCode();
        // Hive also reports a failed job as 08S01, but with a number.
        boolean isBroken = state.startsWith("08") && number <= 0
            || error instanceof SQLRecoverableException;
        Throwable cause = error;
        for (int depth = 0; cause != null && depth < CAUSES_MAX; depth++) {
            isBroken |= cause instanceof SocketException || cause instanceof InterruptedIOException
                || cause instanceof EOFException || cause instanceof UnknownHostException;
            cause = cause.getCause();
        }
        if (error instanceof NoClassDefFoundError || error instanceof ClassNotFoundException) {
            message = "the class " + error.getMessage() + " is missing; add the JDBC driver and "
                + "its libraries to the connection's jars";
        } else if (error instanceof UnsupportedClassVersionError) {
            message = "the JDBC driver needs a newer Java; install one and set JAVA_HOME\n" + error;
        }
        return object("message", message, "state", state, "number", number, "is_broken", isBroken,
            "is_answer", sql != null && !isBroken, "row", row, "column", column);
    }

    /** Connects and describes the server. Returns null if no driver accepts the URL. */
    private Object open(Iterator<String> request) throws Exception {
        String url = request.next();
        String name = request.next();
        List<URL> jars = new ArrayList<>();
        for (String jar; (jar = request.next()) != null; ) {
            jars.add(new File(jar).toURI().toURL());
        }
        Properties properties = new Properties();
        while (request.hasNext()) {
            properties.setProperty(request.next(), request.next());
        }
        ClassLoader loader = new URLClassLoader(jars.toArray(new URL[0]));
        Thread.currentThread().setContextClassLoader(loader);
        Driver driver = name == null ? findDriver(url, loader)
            : (Driver) loader.loadClass(name).getDeclaredConstructor().newInstance();
        connection = driver == null ? null : driver.connect(url, properties);
        if (connection == null) {
            return null;
        }
        if (!optional(connection::getAutoCommit, true)) {
            connection.setAutoCommit(true);
        }
        if (driver.getClass().getName().startsWith("com.mysql.")) {
            // With any other size, this driver holds the whole result in memory.
            fetchSize = Integer.MIN_VALUE;
        }
        DatabaseMetaData about = connection.getMetaData();
        hasManyResults = optional(about::supportsMultipleResultSets, false);
        return object("product", Objects.toString(optional(about::getDatabaseProductName, ""), ""),
            "quote", Objects.toString(optional(about::getIdentifierQuoteString, ""), "").trim(),
            "folds_up", optional(about::storesUpperCaseIdentifiers, false));
    }

    private static Driver findDriver(String url, ClassLoader loader) throws SQLException {
        Iterator<Driver> drivers = ServiceLoader.load(Driver.class, loader).iterator();
        for (int broken = 0; broken < CAUSES_MAX; ) {
            try {
                Driver driver = drivers.hasNext() ? drivers.next() : null;
                if (driver == null || driver.acceptsURL(url)) {
                    return driver;
                }
            } catch (ServiceConfigurationError | LinkageError error) {
                System.out.println("cannot load a driver: " + error + "; " + error.getCause());
                broken++;
            }
        }
        return null;
    }

    private Object examine() throws SQLException {
        DatabaseMetaData about = connection.getMetaData();
        boolean hasTransactions = optional(about::supportsTransactions, false);
        try {
            setManual(hasTransactions);
            hasTransactions = hasTransactions && !connection.getAutoCommit();
        } catch (SQLFeatureNotSupportedException | UnsupportedOperationException unsupported) {
            hasTransactions = false;
        }
        setManual(false);
        Call<String> catalog =
            () -> about.supportsCatalogsInDataManipulation() ? connection.getCatalog() : null;
        Call<String> schema =
            () -> about.supportsSchemasInDataManipulation() ? connection.getSchema() : null;
        return object("has_transactions", hasTransactions,
            "commits_ddl", optional(() -> about.dataDefinitionCausesTransactionCommit()
                || about.supportsDataManipulationTransactionsOnly(), true),
            "schema", Arrays.asList(optional(catalog, null), optional(schema, null)));
    }

    private void setManual(boolean wanted) throws SQLException {
        if (wanted != isManual) {
            connection.setAutoCommit(!wanted);
            isManual = wanted;
        }
    }

    /** Reads the commit mode and the SQL, with which a statement's request starts. */
    private String begin(Iterator<String> request) throws SQLException {
        cursor = null;
        if (statement != null) {
            statement.close();
        }
        setManual(Boolean.parseBoolean(request.next()));
        return request.next();
    }

    private PreparedStatement prepare(String sql, Iterator<String> values) throws SQLException {
        PreparedStatement prepared = connection.prepareStatement(sql);
        statement = prepared;
        for (int at = 1; values.hasNext(); at++) {
            String kind = values.next();
            String text = values.next();
            bind(prepared, at, kind == null ? infer(prepared, at, text) : Kind.valueOf(kind), text);
        }
        return prepared;
    }

    /** Chooses the type of a null or a string. Servers read dates in formats of their own. */
    private static Kind infer(PreparedStatement prepared, int at, String text) {
        if (text != null && !TEMPORAL.matcher(text).matches()) {
            return Kind.TEXT;
        }
        int type = optional(() -> prepared.getParameterMetaData().getParameterType(at), 0);
        Kind kind = kind(type, "", 0);
        boolean isTemporal = EnumSet.range(Kind.DATE, Kind.INSTANT).contains(kind);
        return isTemporal || text == null && kind != Kind.OTHER ? kind : Kind.TEXT;
    }

    private Object describe(Iterator<String> request) throws SQLException {
        ParameterMetaData about = prepare(begin(request), request).getParameterMetaData();
        List<String> types = new ArrayList<>();
        for (int at = 1; at <= about.getParameterCount(); at++) {
            types.add(about.getParameterTypeName(at));
        }
        return types;
    }

    private Object execute(Iterator<String> request) throws SQLException {
        String sql = begin(request);
        PreparedStatement prepared = request.hasNext() ? prepare(sql, request) : null;
        statement = prepared == null ? connection.createStatement() : prepared;
        optional(() -> { statement.setFetchSize(fetchSize); return 0; }, 0);
        return advance(prepared == null ? statement.execute(sql) : prepared.execute(), List.of());
    }

    /** Moves to the next result that has rows. A later result of a batch can be an error. */
    private Object advance(boolean hasRows, List<Object> rows) throws SQLException {
        long affected = 0;
        for (; !hasRows; hasRows = statement.getMoreResults()) {
            Long large = optional(statement::getLargeUpdateCount, null);
            long count = large == null ? statement.getUpdateCount() : large;
            affected += Math.max(count, 0);
            if (count == -1 || !hasManyResults) {
                return object("rows", rows, "affected", affected);
            }
        }
        cursor = statement.getResultSet();
        ResultSetMetaData about = cursor.getMetaData();
        kinds = new Kind[about.getColumnCount()];
        List<Object> columns = new ArrayList<>();
        while (columns.size() < kinds.length) {
            int at = columns.size() + 1;
            String type = Objects.toString(optional(() -> about.getColumnTypeName(at), ""), "");
            int precision = Math.max(optional(() -> about.getPrecision(at), 0), 0);
            kinds[at - 1] = kind(optional(() -> about.getColumnType(at), 0), type, precision);
            columns.add(object("name", Objects.toString(about.getColumnLabel(at), ""),
                "kind", kinds[at - 1].name(), "type_name", type, "precision", precision,
                "scale", Math.max(optional(() -> about.getScale(at), 0), 0)));
        }
        return object("rows", rows, "affected", affected, "columns", columns, "has_more", true);
    }

    private Object fetch(boolean listsAsJson) throws SQLException {
        List<Object> rows = new ArrayList<>();
        for (int chars = 0; chars < CHARS_PER_REPLY; chars++) {
            if (!cursor.next()) {
                cursor = null;
                return hasManyResults
                    ? advance(statement.getMoreResults(), rows) : object("rows", rows);
            }
            List<String> cells = new ArrayList<>();
            for (Kind kind : kinds) {
                boolean isRaw = kind == Kind.LIST && !listsAsJson;
                String cell = read(cursor, cells.size() + 1, isRaw ? Kind.OTHER : kind);
                cells.add(cell);
                chars += cell == null ? 4 : cell.length() + 4;
            }
            rows.add(cells);
        }
        return object("rows", rows, "has_more", true);
    }

    private void insert(Iterator<String> request) throws SQLException {
        PreparedStatement prepared = prepare(begin(request), Collections.emptyIterator());
        List<Kind> targets = new ArrayList<>();
        for (String kind; (kind = request.next()) != null; ) {
            targets.add(Kind.valueOf(kind));
        }
        for (row = 0; request.hasNext(); row++) {
            for (column = 0; column < targets.size(); column++) {
                bind(prepared, column + 1, targets.get(column), request.next());
            }
            prepared.addBatch();
        }
        int size = row;
        row = column = null;
        try {
            prepared.executeBatch();
        } catch (BatchUpdateException error) {
            row = failedRow(error, size);
            throw error;
        }
        for (SQLWarning next = prepared.getWarnings(); next != null; next = next.getNextWarning()) {
            if (next instanceof DataTruncation) {
                throw next;
            }
        }
    }

    private static Integer failedRow(BatchUpdateException error, int size) {
        Matcher entry = Pattern.compile("Batch entry ([\\d,]+) ").matcher("" + error.getMessage());
        if (entry.lookingAt()) {
            return Integer.valueOf(entry.group(1).replace(",", ""));
        }
        int[] counts = error.getUpdateCounts();
        // Some drivers mark all rows as failed.
        if (counts == null || size > 1 && counts.length == size
            && Arrays.stream(counts).allMatch(it -> it == Statement.EXECUTE_FAILED)) {
            return null;
        }
        long done = Arrays.stream(counts).takeWhile(it -> it != Statement.EXECUTE_FAILED).count();
        return done < size ? Integer.valueOf((int) done) : null;
    }

    private static Kind kind(int type, String name, int precision) {
        switch (name.toLowerCase(Locale.ROOT)) {
            case "json": case "jsonb": return Kind.JSON;
            case "binary_float": case "binary_double": return Kind.FLOAT;
            case "uuid": return Kind.TEXT;
            case "timetz": case "money": return type == Types.DECIMAL ? Kind.DECIMAL : Kind.OTHER;
            case "timestamptz": case "datetimeoffset": case "timestamp with time zone":
                return Kind.INSTANT;
            default: break;
        }
        switch (type) {
            case Types.BOOLEAN: return Kind.BOOL;
            case Types.BIT: return precision > 1 ? Kind.OTHER : Kind.BOOL;
            case Types.TINYINT: case Types.SMALLINT: case Types.INTEGER: case Types.BIGINT:
                return Kind.INTEGER;
            case Types.NUMERIC: case Types.DECIMAL: return Kind.DECIMAL;
            case Types.REAL: case Types.FLOAT: case Types.DOUBLE: return Kind.FLOAT;
            case Types.DATE: return Kind.DATE;
            case Types.TIME: return Kind.TIME;
            case Types.TIMESTAMP: return Kind.DATE_TIME;
            case Types.TIMESTAMP_WITH_TIMEZONE: return Kind.INSTANT;
            case Types.BINARY: case Types.VARBINARY: case Types.LONGVARBINARY: case Types.BLOB:
                return Kind.BYTES;
            case Types.ARRAY: return Kind.LIST;
            case Types.CHAR: case Types.VARCHAR: case Types.LONGVARCHAR: case Types.CLOB:
            case Types.NCHAR: case Types.NVARCHAR: case Types.LONGNVARCHAR: case Types.NCLOB:
                return Kind.TEXT;
            default: return Kind.OTHER;
        }
    }

    /** Prefers the driver's text, which keeps values that Java lacks, such as "infinity". */
    private static String read(ResultSet rows, int at, Kind kind) throws SQLException {
        if (kind == Kind.BYTES) {
            Object value = rows.getObject(at);
            if (value instanceof Blob) {
                value = ((Blob) value).getBytes(1, Math.toIntExact(((Blob) value).length()));
            }
            return value instanceof byte[] ? hex((byte[]) value) : Objects.toString(value, null);
        }
        String text = rows.getString(at);
        if (text == null) {
            return null;
        }
        switch (kind) {
            case BOOL: return String.valueOf(rows.getBoolean(at));
            case DECIMAL: return optional(() -> new BigDecimal(text).toPlainString(), text);
            case TIME: return ZEROS.matcher(text).replaceFirst("$1");
            case DATE_TIME: return optional(() -> iso(moment(text)), text);
            case INSTANT:
                String parsed = optional(() -> iso(moment(text)) + "Z", null);
                return parsed != null ? parsed : text.endsWith("infinity") ? text : optional(
                    () -> iso(moment(rows.getObject(at, OffsetDateTime.class) + "")) + "Z", text);
            case LIST: return optional(() -> list(rows.getArray(at)), text);
            default: return text;
        }
    }

    private static String list(Array array) throws SQLException {
        StringJoiner items = new StringJoiner(",", "[", "]");
        try (ResultSet rows = array.getResultSet()) {
            ResultSetMetaData about = rows.getMetaData();
            while (rows.next()) {
                Kind kind = kind(about.getColumnType(2), about.getColumnTypeName(2), 0);
                String text = read(rows, 2, kind);
                boolean isJson = kind == Kind.BOOL || kind == Kind.JSON || kind == Kind.LIST
                    || EnumSet.range(Kind.INTEGER, Kind.FLOAT).contains(kind)
                        && NUMBER.matcher("" + text).matches();
                items.add(isJson ? text : json(text));
            }
        }
        return items.toString();
    }

    /** Parses a date with an optional time, and converts it to UTC if it has an offset. */
    private static LocalDateTime moment(String text) {
        Matcher parts = MOMENT.matcher(text);
        if (!parts.matches()) {
            throw new DateTimeException("not ISO 8601");
        }
        ZoneOffset offset = ZoneOffset.of(Objects.toString(parts.group(3), "Z"));
        return LocalDateTime.parse(parts.group(1) + "T" + Objects.toString(parts.group(2), "00:00"))
            .minusSeconds(offset.getTotalSeconds());
    }

    private static String iso(LocalDateTime moment) {
        return moment.format(java.time.format.DateTimeFormatter.ISO_LOCAL_DATE_TIME);
    }

    private static String hex(byte[] bytes) {
        StringBuilder text = new StringBuilder("\\x");
        for (byte next : bytes) {
            text.append(Character.forDigit(next >> 4 & 15, 16));
            text.append(Character.forDigit(next & 15, 16));
        }
        return text.toString();
    }

    private static byte[] bytes(String text) {
        if (!text.startsWith("\\x")) {
            return text.getBytes(UTF_8);
        }
        byte[] bytes = new byte[(text.length() - 1) / 2];
        for (int at = 0; at < bytes.length; at++) {
            bytes[at] = (byte) Integer.parseUnsignedInt(text, 2 * at + 2, 2 * at + 4, 16);
        }
        return bytes;
    }

    /** Binds a value. OTHER leaves the type to the server, which only PostgreSQL supports. */
    private static void bind(PreparedStatement to, int at, Kind kind, String text)
        throws SQLException {
        if (text == null) {
            to.setNull(at, nullType(kind));
        } else if (kind == Kind.OTHER) {
            to.setObject(at, text, Types.OTHER);
        } else {
            Object value = optional(() -> parse(kind, text), null);
            if (value == null) {
                String name = kind.name().toLowerCase(Locale.ROOT).replace("_", " and ");
                throw new SQLDataException("the value is not a valid " + name, "22018");
            }
            try {
                to.setObject(at, value);
            } catch (SQLException error) {
                // An older driver lacks the types of java.time.
                if (!(value instanceof java.time.temporal.Temporal)) {
                    throw error;
                }
                boolean isMoment = kind == Kind.DATE_TIME || kind == Kind.INSTANT;
                to.setObject(at, isMoment ? Timestamp.valueOf(moment(text)) : value.toString());
            }
        }
    }

    private static int nullType(Kind kind) {
        switch (kind) {
            case BOOL: return Types.BOOLEAN;
            case INTEGER: case DECIMAL: case FLOAT: return Types.DECIMAL;
            case DATE: return Types.DATE;
            case TIME: return Types.TIME;
            case DATE_TIME: case INSTANT: return Types.TIMESTAMP;
            case BYTES: return Types.VARBINARY;
            case OTHER: return Types.OTHER;
            default: return Types.VARCHAR;
        }
    }

    private static Object parse(Kind kind, String text) {
        switch (kind) {
            case BOOL:
                return text.matches("(?i)t|true|1|f|false|0") ? text.matches("(?i)[t1].*") : null;
            case INTEGER:
                BigInteger whole = new BigInteger(text);
                if (whole.bitLength() < Integer.SIZE) {
                    return whole.intValue();
                }
                return whole.bitLength() < Long.SIZE ? whole.longValue() : new BigDecimal(whole);
            case DECIMAL: return new BigDecimal(text);
            case FLOAT: return Double.valueOf(text);
            case DATE:
                LocalDateTime day = moment(text);
                return day.toLocalTime().equals(LocalTime.MIDNIGHT) ? day.toLocalDate() : day;
            case TIME: return LocalTime.parse(text);
            case DATE_TIME: return moment(text);
            case INSTANT: return moment(text).atOffset(ZoneOffset.UTC);
            case BYTES: return bytes(text);
            default: return text;
        }
    }

    private static Map<Object, Object> object(Object... pairs) {
        Map<Object, Object> object = new HashMap<>();
        for (int at = 0; at < pairs.length; at += 2) {
            object.put(pairs[at], pairs[at + 1]);
        }
        return object;
    }

    private static String json(Object value) {
        if (value instanceof Map) {
            StringJoiner entries = new StringJoiner(",", "{", "}");
            ((Map<?, ?>) value).forEach((key, item) -> entries.add(json(key) + ":" + json(item)));
            return entries.toString();
        }
        if (value instanceof List) {
            StringJoiner items = new StringJoiner(",", "[", "]");
            ((List<?>) value).forEach(item -> items.add(json(item)));
            return items.toString();
        }
        if (!(value instanceof String)) {
            return String.valueOf(value);
        }
        StringBuilder text = new StringBuilder("\"");
        for (char next : ((String) value).toCharArray()) {
            if (next < ' ') {
                text.append(next < 16 ? "\\u000" : "\\u00").append(Integer.toHexString(next));
            } else {
                text.append(next == '"' || next == '\\' ? "\\" : "").append(next);
            }
        }
        return text.append('"').toString();
    }
}
