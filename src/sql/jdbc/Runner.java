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
import java.time.format.DateTimeFormatter;
import java.time.temporal.TemporalAccessor;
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
    private static final String LOG_MARK = "\1server\1";
    private static final int LOG_SECONDS = 2;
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
    private static final Pattern JSON_TOKEN =
        Pattern.compile("\"((?:[^\"\\\\]++|\\\\.)*+)\"|[^\\s,\"\\[\\]]+|[\\[\\]\"]");
    private static final Pattern JSON_ESCAPE = Pattern.compile("\\\\(?:u(....)|(.))");
    /** The types of Oracle's instants, which java.sql.Types lacks. */
    private static final int TIMESTAMPTZ = -101, TIMESTAMPLTZ = -102;
    /** Oracle's scale for a number without one. */
    private static final int NO_SCALE = -127;

    private enum Kind {
        BOOL, INTEGER, DECIMAL, FLOAT, DATE, TIME, DATE_TIME, INSTANT, INTERVAL, BYTES, JSON, LIST,
        TEXT, OTHER
    }

    /** A value that has no standard text. The message ends with the remedy. */
    private static final class UnknownValue extends SQLException {
        private static final long serialVersionUID = 1;

        UnknownValue(String message) {
            super(message);
        }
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
    /** The word after "jdbc:". */
    private String scheme;
    /** Whether the driver's text is the server's own, which has values that Java lacks. */
    private boolean hasWireText;
    private boolean isHive;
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
            case "dependents": return dependents(request);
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
        boolean isBroken = state.startsWith("08") && (isHive ? number == 0 : number <= 0)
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
        scheme = url.split(":")[1];
        hasWireText = List.of("postgresql", "redshift", "mysql", "mariadb").contains(scheme);
        isHive = List.of("hive2", "kyuubi").contains(scheme);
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

    /** Lists the tables whose foreign keys act on a deletion. The name's parts come last first. */
    private Object dependents(Iterator<String> request) throws SQLException {
        DatabaseMetaData about = connection.getMetaData();
        String[] parts =
            {null, optional(connection::getSchema, null), optional(connection::getCatalog, null)};
        for (int at = 0; request.hasNext(); at++) {
            String part = request.next();
            parts[at] = Boolean.parseBoolean(request.next()) ? part
                : about.storesUpperCaseIdentifiers() ? part.toUpperCase(Locale.ROOT)
                : about.storesLowerCaseIdentifiers() ? part.toLowerCase(Locale.ROOT) : part;
        }
        List<Object> found = new ArrayList<>();
        try (ResultSet keys = about.getExportedKeys(parts[2], parts[1], parts[0])) {
            while (keys.next()) {
                String schema = keys.getString("FKTABLE_SCHEM");
                String table = keys.getString("FKTABLE_NAME");
                int rule = keys.getInt("DELETE_RULE");
                if (rule != DatabaseMetaData.importedKeyNoAction
                    && rule != DatabaseMetaData.importedKeyRestrict) {
                    boolean isOwn = table.equals(parts[0]) && Objects.equals(schema, parts[1]);
                    found.add(List.of(table, isOwn));
                }
            }
        } catch (SQLFeatureNotSupportedException unsupported) {
            System.out.println("cannot look for foreign keys that cascade: " + unsupported);
        }
        return found;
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
        if (isHive && prepared == null) {
            return advance(executeWithLog(statement, sql), List.of());
        }
        return advance(prepared == null ? statement.execute(sql) : prepared.execute(), List.of());
    }

    /** Copies Hive's log of a statement while it runs. Its errors say little without that log. */
    private static boolean executeWithLog(Statement running, String sql) throws SQLException {
        CountDownLatch ended = new CountDownLatch(1);
        Thread copier = new Thread(() -> {
            try {
                while (!ended.await(LOG_SECONDS, TimeUnit.SECONDS)) {
                    copyLog(running);
                }
            } catch (InterruptedException stopped) {
                Thread.currentThread().interrupt();
            }
        });
        copier.start();
        try {
            return running.execute(sql);
        } finally {
            ended.countDown();
            copyLog(running);
        }
    }

    private static synchronized void copyLog(Statement running) {
        try {
            Method read = running.getClass().getMethod("getQueryLog");
            for (List<?> lines; !(lines = (List<?>) read.invoke(running)).isEmpty(); ) {
                lines.forEach(line -> System.out.println(LOG_MARK + line));
            }
        } catch (ReflectiveOperationException | RuntimeException noLog) {
            return;
        }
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
            int scale = optional(() -> about.getScale(at), 0);
            // MySQL's string of bits is a number.
            boolean isBits = scheme.matches("mysql|mariadb") && type.equals("BIT") && precision > 1;
            kinds[at - 1] = isBits ? Kind.INTEGER
                : kind(optional(() -> about.getColumnType(at), 0), type, precision);
            columns.add(object("name", Objects.toString(about.getColumnLabel(at), ""),
                "kind", kinds[at - 1].name(), "type_name", type,
                "precision", scale == NO_SCALE ? 0 : precision, "scale", Math.max(scale, 0)));
        }
        return object("rows", rows, "affected", affected, "columns", columns, "has_more", true);
    }

    private Object fetch(boolean isOutput) throws SQLException {
        List<Object> rows = new ArrayList<>();
        for (int chars = 0; chars < CHARS_PER_REPLY; chars++) {
            if (!cursor.next()) {
                cursor = null;
                return hasManyResults
                    ? advance(statement.getMoreResults(), rows) : object("rows", rows);
            }
            List<String> cells = new ArrayList<>();
            for (Kind kind : kinds) {
                String cell = cell(cells.size() + 1, kind, isOutput);
                cells.add(cell);
                chars += cell == null ? 4 : cell.length() + 4;
            }
            rows.add(cells);
        }
        return object("rows", rows, "has_more", true);
    }

    /** Reads a cell. An output may be the driver's text where a copy would have to fail. */
    private String cell(int at, Kind kind, boolean isOutput) throws SQLException {
        if (hasWireText) {
            return wire(cursor, at, kind == Kind.LIST && !isOutput ? Kind.OTHER : kind);
        }
        if (isOutput && (kind == Kind.OTHER || kind == Kind.INTERVAL)) {
            return cursor.getString(at);
        }
        try {
            String text = typed(cursor, at, kind);
            // ClickHouse's strings can hold any bytes, and its driver replaces the invalid ones.
            if (!isOutput && text != null && text.codePoints().anyMatch(it -> it == 0xfffd
                ? scheme.matches("clickhouse|ch") : Character.getType(it) == Character.SURROGATE)) {
                throw new UnknownValue("text that is not valid Unicode; convert it to hex");
            }
            return text;
        } catch (UnknownValue unknown) {
            if (isOutput) {
                return cursor.getString(at);
            }
            ResultSetMetaData about = cursor.getMetaData();
            throw new SQLDataException(String.format("column \"%s\" (%s) has %s in the query",
                about.getColumnLabel(at), about.getColumnTypeName(at), unknown.getMessage()));
        }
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
        name = name.toLowerCase(Locale.ROOT);
        if (type != Types.ARRAY && name.matches("timestamp.* with (local )?time zone")) {
            return Kind.INSTANT;
        }
        if (type != Types.ARRAY && name.startsWith("interval ")) {
            return Kind.INTERVAL;
        }
        if (name.matches("time(\\(\\d\\))? with time zone")) {
            return Kind.OTHER;
        }
        switch (name) {
            case "json": case "jsonb": return Kind.JSON;
            case "binary_float": case "binary_double": return Kind.FLOAT;
            case "uuid": return Kind.TEXT;
            case "timetz": case "money": return type == Types.DECIMAL ? Kind.DECIMAL : Kind.OTHER;
            case "timestamptz": case "datetimeoffset": return Kind.INSTANT;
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
            case Types.TIMESTAMP_WITH_TIMEZONE: case TIMESTAMPTZ: case TIMESTAMPLTZ:
                return Kind.INSTANT;
            case Types.BINARY: case Types.VARBINARY: case Types.LONGVARBINARY: case Types.BLOB:
                return Kind.BYTES;
            case Types.ARRAY: return Kind.LIST;
            case Types.CHAR: case Types.VARCHAR: case Types.LONGVARCHAR: case Types.CLOB:
            case Types.NCHAR: case Types.NVARCHAR: case Types.LONGNVARCHAR: case Types.NCLOB:
                return Kind.TEXT;
            default: return Kind.OTHER;
        }
    }

    /** Reads a value through typed calls, because a driver's text is meant for display. */
    private String typed(ResultSet rows, int at, Kind kind) throws SQLException {
        switch (kind) {
            case TEXT: case JSON: return rows.getString(at);
            case BOOL:
                boolean flag = rows.getBoolean(at);
                return rows.wasNull() ? null : String.valueOf(flag);
            case DECIMAL:
                // A DECFLOAT can be infinite.
                Object number = optional(() -> rows.getObject(at), rows);
                return standard(number == rows ? Double.valueOf(rows.getDouble(at)) : number);
            case DATE: return standard(time(rows, at, LocalDate.class));
            case TIME: return standard(time(rows, at, LocalTime.class));
            case DATE_TIME: return standard(time(rows, at, LocalDateTime.class));
            case INSTANT: return standard(onServerCalendar(rows, at));
            case INTERVAL:
                Object span = optional(() -> rows.getObject(at, Duration.class), null);
                span = span != null ? span : optional(() -> rows.getObject(at, Period.class), null);
                return standard(span != null ? span : rows.getObject(at));
            default: return standard(rows.getObject(at));
        }
    }

    /**
     * Reads an instant. Before 1583, HSQLDB's SQL and its driver use different calendars. The date
     * that SQL shows then counts, so that a copy notices the shift.
     */
    private static Object onServerCalendar(ResultSet rows, int at) throws SQLException {
        Object value = time(rows, at, OffsetDateTime.class);
        if (!(value instanceof OffsetDateTime) || ((OffsetDateTime) value).getYear() > 1582) {
            return value;
        }
        OffsetDateTime read = (OffsetDateTime) value;
        OffsetDateTime shown = optional(() -> {
            String text = rows.getString(at).replaceFirst("([+-])(\\d):", "$10$2:");
            return moment(text).atOffset(ZoneOffset.UTC);
        }, read);
        return Duration.between(read, shown).toDays() == 0 ? read : shown;
    }

    /** Reads a time as a class of java.time. The older classes depend on Java's zone. */
    private static Object time(ResultSet rows, int at, Class<?> wanted) throws SQLException {
        Object value = rows.getObject(at);
        if (value == null || wanted.isInstance(value) || value instanceof String
            || value instanceof OffsetDateTime || value instanceof ZonedDateTime) {
            return value;
        }
        Object asked = optional(() -> rows.getObject(at, wanted), null);
        if (wanted.isInstance(asked)) {
            return asked;
        }
        if (wanted == OffsetDateTime.class) {
            return rows.getTimestamp(at).toInstant();
        }
        return optional(() -> {
            if (wanted == LocalDateTime.class) {
                return rows.getTimestamp(at, utc()).toInstant().atOffset(ZoneOffset.UTC)
                    .toLocalDateTime();
            }
            boolean isDay = wanted == LocalDate.class;
            long ms = (isDay ? rows.getDate(at, utc()) : rows.getTime(at, utc())).getTime();
            OffsetDateTime moment = Instant.ofEpochMilli(ms).atOffset(ZoneOffset.UTC);
            return isDay ? moment.toLocalDate() : moment.toLocalTime();
        }, value);
    }

    /** A calendar without clock changes, which like java.time is Gregorian for all years. */
    private static Calendar utc() {
        return GregorianCalendar.from(Instant.EPOCH.atZone(ZoneOffset.UTC));
    }

    /** Writes a value in ISO 8601, as a plain number, as hex or as JSON. */
    private String standard(Object value) throws SQLException {
        if (value instanceof Timestamp) {
            value = ((Timestamp) value).toLocalDateTime();
        } else if (value instanceof OffsetDateTime || value instanceof ZonedDateTime) {
            value = Instant.from((TemporalAccessor) value);
        } else if (value instanceof Blob) {
            int length = Math.toIntExact(((Blob) value).length());
            value = length == 0 ? new byte[0] : ((Blob) value).getBytes(1, length);
        } else if (value instanceof Clob) {
            value = ((Clob) value).getSubString(1, Math.toIntExact(((Clob) value).length()));
        }
        if (value instanceof BigDecimal) {
            return ((BigDecimal) value).toPlainString();
        } else if (value instanceof byte[]) {
            return hex((byte[]) value);
        } else if (value instanceof Instant) {
            return iso(LocalDateTime.ofInstant((Instant) value, ZoneOffset.UTC)) + "Z";
        } else if (value instanceof LocalDateTime) {
            return iso((LocalDateTime) value);
        } else if (value instanceof LocalTime || value instanceof OffsetTime) {
            return DateTimeFormatter.ISO_TIME.format((TemporalAccessor) value);
        } else if (value instanceof InetAddress) {
            return ((InetAddress) value).getHostAddress();
        } else if (value instanceof SQLXML) {
            return ((SQLXML) value).getString();
        } else if (value == null || value instanceof String || value instanceof Number
            || value instanceof Boolean || value instanceof UUID || value instanceof LocalDate
            || value instanceof java.sql.Date || value instanceof Time
            || value instanceof Duration || value instanceof Period) {
            return Objects.toString(value, null);
        } else if (isTree(value)) {
            return json(tree(value));
        }
        throw new UnknownValue("a type without a standard form; cast it to VARCHAR");
    }

    private static boolean isTree(Object value) {
        return value instanceof Array || value instanceof List || value instanceof Map
            || value != null && value.getClass().isArray() && !(value instanceof byte[]);
    }

    /** Converts an array or a map to the lists, maps and values that {@link #json} takes. */
    private Object tree(Object value) throws SQLException {
        if (!isTree(value)) {
            String text = standard(value);
            boolean isNumber = value instanceof Number && NUMBER.matcher(text).matches();
            return isNumber ? new StringBuilder(text) : value instanceof Boolean ? value : text;
        }
        if (value instanceof Map) {
            Map<Object, Object> entries = new LinkedHashMap<>();
            for (Map.Entry<?, ?> entry : ((Map<?, ?>) value).entrySet()) {
                entries.put("" + standard(entry.getKey()), tree(entry.getValue()));
            }
            return entries;
        }
        Object array = value instanceof Array ? ((Array) value).getArray()
            : value instanceof List ? ((List<?>) value).toArray() : value;
        List<Object> items = new ArrayList<>();
        while (items.size() < java.lang.reflect.Array.getLength(array)) {
            items.add(tree(java.lang.reflect.Array.get(array, items.size())));
        }
        return items;
    }

    /** Reads the text that PostgreSQL or MySQL has sent, such as "infinity" or a zero date. */
    private static String wire(ResultSet rows, int at, Kind kind) throws SQLException {
        if (kind == Kind.BYTES) {
            Object value = rows.getObject(at);
            if (value instanceof Blob) {
                value = rows.getBytes(at);
            }
            return value instanceof byte[] ? hex((byte[]) value) : Objects.toString(value, null);
        }
        if (kind == Kind.INTEGER && "BIT".equals(rows.getMetaData().getColumnTypeName(at))) {
            byte[] bits = rows.getBytes(at);
            return bits == null ? null : new BigInteger(1, bits).toString();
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
                String text = wire(rows, 2, kind);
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
        return moment.format(DateTimeFormatter.ISO_LOCAL_DATE_TIME);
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
    private void bind(PreparedStatement to, int at, Kind kind, String text)
        throws SQLException {
        if (text == null) {
            try {
                to.setNull(at, nullType(kind));
            } catch (SQLException needsOwnType) {
                to.setNull(at, to.getParameterMetaData().getParameterType(at));
            }
        } else if (kind == Kind.JSON && scheme.equals("h2")) {
            // This server takes a string as a JSON string.
            to.setBytes(at, text.getBytes(UTF_8));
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
                if (value instanceof LocalDate) {
                    long ms = moment(text).toInstant(ZoneOffset.UTC).toEpochMilli();
                    to.setDate(at, new java.sql.Date(ms), utc());
                } else if (value instanceof LocalTime) {
                    to.setObject(at, standard(value));
                } else if (value instanceof TemporalAccessor) {
                    Instant instant = moment(text).toInstant(ZoneOffset.UTC);
                    to.setTimestamp(at, Timestamp.from(instant), utc());
                } else {
                    throw error;
                }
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
            case DECIMAL:
                return text.matches("NaN|-?Infinity") ? Double.valueOf(text) : new BigDecimal(text);
            case FLOAT: return Double.valueOf(text);
            case DATE:
                LocalDateTime day = moment(text);
                return day.toLocalTime().equals(LocalTime.MIDNIGHT) ? day.toLocalDate() : day;
            case TIME: return LocalTime.parse(text);
            case DATE_TIME: return moment(text);
            case INSTANT: return moment(text).atOffset(ZoneOffset.UTC);
            case INTERVAL:
                return text.contains("T") ? Duration.parse(text) : Period.parse(text);
            case BYTES: return bytes(text);
            case LIST:
                Matcher tokens = JSON_TOKEN.matcher(text);
                Object[] items = tokens.find() && tokens.group().equals("[") ? items(tokens) : null;
                return tokens.find() ? null : items;
            default: return text;
        }
    }

    /** Reads the rest of a JSON list of lists and plain values. */
    private static Object[] items(Matcher tokens) {
        List<Object> items = new ArrayList<>();
        while (tokens.find()) {
            String token = tokens.group();
            if (token.equals("]")) {
                return items.toArray();
            }
            items.add(tokens.group(1) != null ? unescaped(tokens.group(1))
                : token.equals("[") ? items(tokens)
                : token.equals("null") ? null
                : token.matches("true|false") ? Boolean.valueOf(token) : new BigDecimal(token));
        }
        throw new IllegalArgumentException("the list is not closed");
    }

    private static String unescaped(String text) {
        return JSON_ESCAPE.matcher(text).replaceAll(found -> Matcher.quoteReplacement("" + (
            found.group(1) != null ? (char) Integer.parseInt(found.group(1), 16)
                : "\"\\/\b\f\n\r\t".charAt("\"\\/bfnrt".indexOf(found.group(2))))));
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
