import com.fasterxml.jackson.core.type.TypeReference;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.File;
import java.io.IOException;
import java.sql.*;
import java.text.SimpleDateFormat;
import java.time.LocalDateTime;
import java.time.format.DateTimeFormatter;
import java.util.*;
import java.util.regex.Pattern;

/**
 * Runs chains of tasks with the JDBC and Jackson calls of DolphinScheduler 3.1.9, 3.2.2 or 3.4.
 *
 * <p>The arguments are a JDBC URL and a JSON file. Prints the values that each chain passes on, or
 * its error. Unlike DolphinScheduler, it splits SQL only at a semicolon that ends a line.
 */
final class Oracle {
    private static final ObjectMapper JSON =
        new ObjectMapper().setDateFormat(new SimpleDateFormat("yyyy-MM-dd HH:mm:ss"));
    private static final LocalDateTime SCHEDULED = LocalDateTime.of(2026, 3, 1, 2, 0);
    private static final Pattern TIME = Pattern.compile("\\$\\[([yMdH].*?)(?:-(\\d+))?]");
    private static final Pattern RAW = Pattern.compile("['\"]*!\\{(\\w+)}['\"]*");
    private static final Pattern BOUND = Pattern.compile("(?U)(['\"]?)\\$\\{(\\w+)}\\1");

    private final String version;
    private final JsonNode task;
    private final Connection connection;
    private final Map<String, JsonNode> params = new HashMap<>();
    private final List<JsonNode> declared = new ArrayList<>();
    private final Map<String, JsonNode> passed;

    private Oracle(JsonNode chain, JsonNode task, Connection connection,
        Map<String, JsonNode> passed) {
        this.version = chain.get("version").asText();
        this.task = task;
        this.connection = connection;
        this.passed = passed;
        for (JsonNode global : chain.get("globals")) {
            JsonNode untyped = param("VARCHAR", global.get("value").asText());
            params.put(name(global), version.equals("3.4") ? global : untyped);
        }
        for (JsonNode local : task.get("localParams")) {
            boolean isOut = local.get("direct").asText().equals("OUT");
            if (isOut) {
                declared.add(local);
            }
            if (!isOut || task.has("method")) {
                params.put(name(local), local);
            }
        }
        params.putAll(passed);
    }

    public static void main(String[] arguments) throws IOException {
        List<Object> results = new ArrayList<>();
        for (JsonNode chain : JSON.readTree(new File(arguments[1]))) {
            Map<String, JsonNode> passed = new HashMap<>();
            try {
                for (JsonNode task : chain.get("tasks")) {
                    try (Connection connection = DriverManager.getConnection(arguments[0])) {
                        new Oracle(chain, task, connection, passed).run();
                    }
                }
                results.add(passed);
            } catch (SQLException | IOException | IllegalArgumentException error) {
                results.add(error.toString());
            }
        }
        JSON.writeValue(System.out, results);
    }

    private static JsonNode param(String type, String value) {
        return JSON.createObjectNode().put("type", type).put("value", value);
    }

    private static String name(JsonNode param) {
        return param.get("prop").asText();
    }

    private static String type(JsonNode param) {
        return param.get("type").asText();
    }

    private void pass(JsonNode param, Object value) {
        passed.put(name(param), param(type(param), String.valueOf(value)));
    }

    private void run() throws SQLException, IOException {
        if (task.has("method")) {
            call();
            return;
        }
        for (JsonNode sql : task.path("preStatements")) {
            prepare(sql.asText()).executeUpdate();
        }
        String script = task.get("sql").asText();
        boolean isWhole = version.equals("3.1") && !task.has("segmentSeparator");
        String[] main = isWhole ? new String[] {script} : script.split(";\n");
        if (task.get("sqlType").asInt() == 0) {
            query(main[0]);
        } else {
            int count = 0;
            for (String sql : main) {
                count = prepare(sql).executeUpdate();
            }
            for (JsonNode param : declared) {
                pass(param, param == declared.get(0) ? count : null);
            }
        }
        for (JsonNode sql : task.path("postStatements")) {
            prepare(sql.asText()).executeUpdate();
        }
    }

    private void query(String sql) throws SQLException, IOException {
        ResultSet cursor = prepare(sql).executeQuery();
        List<Map<String, String>> rows = new ArrayList<>();
        for (int left = task.path("limit").asInt(10_000); left > 0 && cursor.next(); left--) {
            ObjectNode row = JSON.createObjectNode();
            for (int at = 1; at <= cursor.getMetaData().getColumnCount(); at++) {
                Object cell = cursor.getObject(at);
                if (cell instanceof LocalDateTime) {
                    cell = Timestamp.valueOf((LocalDateTime) cell);
                }
                row.set(cursor.getMetaData().getColumnLabel(at), JSON.valueToTree(cell));
            }
            if (!declared.isEmpty()) {
                String again = JSON.readTree(JSON.writeValueAsString(row)).toString();
                rows.add(JSON.readValue(again, new TypeReference<Map<String, String>>() {}));
            }
        }
        for (JsonNode param : declared) {
            Object[] texts = rows.stream().map(row -> "" + row.get(name(param))).toArray();
            if (texts.length == 1) {
                pass(param, texts[0]);
            } else if (texts.length > 1 && type(param).equals("LIST")) {
                pass(param, JSON.writeValueAsString(texts));
            } else if (!version.equals("3.1")) {
                pass(param, texts.length == 0 ? "" : param.get("value").asText());
            }
        }
    }

    private PreparedStatement prepare(String source) throws SQLException {
        String sql = source.replace("${schedule.time}", "$[yyyyMMddHHmmss]");
        sql = TIME.matcher(sql).replaceAll(time -> SCHEDULED
            .minusDays(time.group(2) == null ? 0 : Long.parseLong(time.group(2)))
            .format(DateTimeFormatter.ofPattern(time.group(1))));
        sql = RAW.matcher(sql).replaceAll(raw -> params.get(raw.group(1)).get("value").asText());
        List<JsonNode> values = new ArrayList<>();
        PreparedStatement statement = connection.prepareStatement(mark(sql, values));
        if (!version.equals("3.1")) {
            statement.setMaxRows(task.path("limit").asInt(10_000));
        }
        for (int at = 0; at < values.size(); at++) {
            bind(statement, at + 1, values.get(at));
        }
        return statement;
    }

    /** Replaces the names with question marks, and collects their values. */
    private String mark(String sql, List<JsonNode> values) {
        return BOUND.matcher(sql).replaceAll(found -> {
            JsonNode param = params.get(found.group(2));
            List<JsonNode> items =
                type(param).equals("LIST") ? items(param.get("value").asText()) : List.of(param);
            values.addAll(items);
            return String.join(",", Collections.nCopies(items.size(), "?"));
        });
    }

    private static List<JsonNode> items(String text) {
        List<JsonNode> items = new ArrayList<>();
        try {
            for (JsonNode item : JSON.readTree(text)) {
                String type = item.isInt() ? "INTEGER" : item.isDouble() ? "DOUBLE" : "VARCHAR";
                items.add(param(type, item.asText()));
            }
        } catch (IOException notJson) {
            items.clear();
        }
        return items.isEmpty() && !text.isBlank() ? List.of(param("VARCHAR", text)) : items;
    }

    private static void bind(PreparedStatement to, int at, JsonNode param) throws SQLException {
        String text = param.get("value").asText();
        switch (type(param)) {
            case "INTEGER": to.setInt(at, Integer.parseInt(text)); break;
            case "LONG": to.setLong(at, Long.parseLong(text)); break;
            case "FLOAT": to.setFloat(at, Float.parseFloat(text)); break;
            case "DOUBLE": to.setDouble(at, Double.parseDouble(text)); break;
            case "DATE": to.setDate(at, java.sql.Date.valueOf(text)); break;
            case "TIMESTAMP": to.setTimestamp(at, Timestamp.valueOf(text)); break;
            case "BOOLEAN": to.setBoolean(at, Boolean.parseBoolean(text)); break;
            default: to.setString(at, text);
        }
    }

    private void call() throws SQLException {
        List<JsonNode> values = new ArrayList<>();
        CallableStatement call = connection.prepareCall(mark(task.get("method").asText(), values));
        for (int at = 1; at <= values.size(); at++) {
            JsonNode param = values.get(at - 1);
            if (declared.contains(param)) {
                JDBCType type = JDBCType.valueOf(type(param).replace("LONG", "INTEGER"));
                call.registerOutParameter(at, type.getVendorTypeNumber());
            } else {
                bind(call, at, param);
            }
        }
        call.executeUpdate();
        for (JsonNode param : declared) {
            if (values.contains(param)) {
                pass(param, read(call, values.indexOf(param) + 1, type(param)));
            }
        }
    }

    private static Object read(CallableStatement call, int at, String type) throws SQLException {
        switch (type) {
            case "INTEGER": return call.getInt(at);
            case "LONG": return call.getLong(at);
            case "FLOAT": return call.getFloat(at);
            case "DOUBLE": return call.getDouble(at);
            case "DATE": return call.getDate(at);
            case "TIME": return call.getTime(at);
            case "TIMESTAMP": return call.getTimestamp(at);
            case "BOOLEAN": return call.getBoolean(at);
            default: return call.getString(at);
        }
    }
}
