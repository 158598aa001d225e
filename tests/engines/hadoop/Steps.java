import static java.nio.file.StandardOpenOption.APPEND;
import static java.nio.file.StandardOpenOption.CREATE;

import java.nio.file.Files;
import java.nio.file.Path;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

/** A Flink program. Its arguments are a ledger, and then the steps to take. */
public final class Steps {
    private Steps() {}

    private static void write(String ledger, String word) throws Exception {
        Files.writeString(Path.of(ledger), word + " ", CREATE, APPEND);
    }

    public static void main(String[] arguments) throws Exception {
        String ledger = arguments[0];
        for (int at = 1; at < arguments.length; at++) {
            String step = arguments[at];
            if (step.equals("publish")) {
                write(ledger, step);
                continue;
            } else if (step.equals("throw")) {
                throw new IllegalStateException("the totals differ");
            }
            StreamExecutionEnvironment job = StreamExecutionEnvironment.getExecutionEnvironment();
            job.fromData(step).map(name -> {
                write(ledger, "begin");
                Thread.sleep(1000);
                while (name.startsWith("held") && !Files.exists(Path.of(ledger + ".go"))) {
                    Thread.sleep(100);
                }
                if (name.equals("bad")) {
                    throw new IllegalArgumentException("a negative amount");
                }
                write(ledger, name);
                return name;
            }).print();
            if (step.endsWith("async")) {
                job.executeAsync(ledger);
            } else {
                job.execute(ledger).getNetRuntime();
            }
        }
    }
}
