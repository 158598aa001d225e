// Prints the first eight times in 2027 and later at which Quartz fires for each pattern on stdin.
// quartz.tsv was made with Quartz 2.3.2, from Debian's libquartz2-java:
//
//     cut -f1 quartz.tsv | java -cp /usr/share/java/quartz2.jar Quartz.java > new.tsv

import java.time.Instant;
import java.util.ArrayList;
import java.util.Date;
import java.util.Scanner;
import java.util.TimeZone;
import org.quartz.CronExpression;

public class Quartz {
    public static void main(String[] args) throws Exception {
        TimeZone.setDefault(TimeZone.getTimeZone("UTC"));
        for (var input = new Scanner(System.in); input.hasNextLine(); ) {
            var pattern = input.nextLine();
            var cron = new CronExpression(pattern);
            var times = new ArrayList<String>();
            var time = Date.from(Instant.parse("2026-12-31T23:59:59Z"));
            while (times.size() < 8 && (time = cron.getNextValidTimeAfter(time)) != null) {
                times.add(time.toInstant().toString());
            }
            System.out.println(pattern + "\t" + String.join(" ", times));
        }
    }
}
