import java.nio.charset.StandardCharsets;
import java.nio.file.*;
import java.sql.*;

/** A client for embedded databases. Runs each line of a file, and prints the rows. */
final class Client {
    public static void main(String[] arguments) throws Exception {
        System.setOut(new java.io.PrintStream(System.out, true, StandardCharsets.UTF_8));
        if (arguments[0].startsWith("jdbc:derby")) {
            Class.forName("org.apache.derby.jdbc.EmbeddedDriver").getConstructor().newInstance();
        }
        try (Connection connection = DriverManager.getConnection(arguments[0])) {
            for (String line : Files.readAllLines(Path.of(arguments[1]))) {
                Statement statement = connection.createStatement();
                if (statement.execute(line.substring(0, line.length() - 1))) {
                    print(statement.getResultSet());
                }
            }
        }
    }

    private static void print(ResultSet rows) throws SQLException {
        while (rows.next()) {
            for (int at = 1; at <= rows.getMetaData().getColumnCount(); at++) {
                System.out.print((at == 1 ? "" : "|") + text(rows, at));
            }
            System.out.println();
        }
    }

    private static String text(ResultSet rows, int at) throws SQLException {
        String type = rows.getMetaData().getColumnTypeName(at);
        if (!type.matches(".*(BINARY|BLOB|BIT DATA).*")) {
            return rows.getString(at);
        }
        StringBuilder hex = new StringBuilder();
        for (byte next : rows.getBytes(at)) {
            hex.append(String.format("%02x", next));
        }
        return hex.toString();
    }
}
