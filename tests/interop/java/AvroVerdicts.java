import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.stream.Collectors;
import org.apache.avro.AvroRuntimeException;
import org.apache.avro.Schema;
import org.apache.avro.SchemaCompatibility;

/** Reads lines of a reader's and a writer's schema. Prints the broken rules, and the reader as Java prints it. */
public class AvroVerdicts {
    public static void main(String[] arguments) throws Exception {
        var lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line; (line = lines.readLine()) != null; ) {
            String[] texts = line.split("\t");
            Schema reader = new Schema.Parser().parse(texts[0]), writer = new Schema.Parser().parse(texts[1]);
            System.out.println(brokenRules(reader, writer) + "\t" + reader);
        }
    }

    static String brokenRules(Schema reader, Schema writer) {
        try {
            var result = SchemaCompatibility.checkReaderWriterCompatibility(reader, writer).getResult();
            return result.getIncompatibilities().stream().map(one -> one.getType().name()).collect(Collectors.joining(" "));
        } catch (AvroRuntimeException | AssertionError error) {
            if (error.getMessage() == null || !error.getMessage().contains("matches multiple fields")) throw error;
            return "AMBIGUOUS_ALIAS";
        }
    }
}
