import java.lang.reflect.*;
import java.sql.*;
import java.time.*;
import java.time.temporal.ChronoUnit;
import java.util.Properties;

/** H2's driver, except that it changes values in ways that its metadata does not show. */
public final class Lossy extends org.h2.Driver {
    private static boolean dropsRow;

    @Override
    public Connection connect(String url, Properties properties) throws SQLException {
        return wrap(Connection.class, super.connect(url, properties));
    }

    private static <T> T wrap(Class<T> type, Object inner) {
        InvocationHandler handler = (proxy, method, arguments) -> {
            if (method.getName().equals("setObject")) {
                dropsRow |= "dropped".equals(arguments[1]);
                arguments[1] = changed(arguments[1]);
            } else if (method.getName().equals("addBatch") && dropsRow) {
                dropsRow = false;
                return null;
            }
            try {
                Object result = method.invoke(inner, arguments);
                boolean isPrepared = method.getName().equals("prepareStatement");
                return isPrepared ? wrap(PreparedStatement.class, result) : result;
            } catch (InvocationTargetException error) {
                throw error.getCause();
            }
        };
        return type.cast(
            Proxy.newProxyInstance(Lossy.class.getClassLoader(), new Class<?>[] {type}, handler));
    }

    private static Object changed(Object value) {
        if (value instanceof LocalDateTime) {
            return ((LocalDateTime) value).plusSeconds(30).truncatedTo(ChronoUnit.MINUTES);
        }
        return "".equals(value) ? null : "padded".equals(value) ? "padded  " : value;
    }
}
