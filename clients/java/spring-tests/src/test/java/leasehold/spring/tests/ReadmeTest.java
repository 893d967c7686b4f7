package leasehold.spring.tests;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.io.StringWriter;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.regex.Pattern;
import javax.tools.JavaFileObject;
import javax.tools.SimpleJavaFileObject;
import javax.tools.ToolProvider;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** Tests that every Java example in this client's README and the top-level README compiles unchanged. */
class ReadmeTest {
    @Test
    void readmeExamplesCompile(@TempDir Path classes) throws IOException {
        var readme = Files.readString(Path.of("../README.md")) + Files.readString(Path.of("../../../README.md"));
        var blocks = Pattern.compile("```java\n(.*?)```", Pattern.DOTALL).matcher(readme);
        List<JavaFileObject> sources = new ArrayList<>();
        while (blocks.find()) {
            var text = blocks.group(1);
            sources.add(new Source(text.contains("class ") ? text : wrapInClass(text, sources.size())));
        }
        assertTrue(sources.size() >= 7, () -> "only " + sources.size() + " programs");
        var classPath = System.getProperty("surefire.test.class.path", System.getProperty("java.class.path"));
        var output = new StringWriter();
        var options = List.of("-d", classes.toString(), "-cp", classPath, "-proc:none", "-Xlint:all,-try", "-Werror");
        ToolProvider.getSystemJavaCompiler()
                .getTask(output, null, null, options, null, sources)
                .call();
        assertEquals("", output.toString());
    }

    /** Wraps a snippet in a class and a method, so that it can be compiled. */
    private static String wrapInClass(String lines, int number) {
        var parameter = lines.contains("var locks =") ? "" : "Locks locks";
        return "import java.time.Duration; import java.util.concurrent.locks.Lock; import leasehold.client.Locks;\n"
                + "class Lines" + number + " { void run(" + parameter + ") throws InterruptedException {\n" + lines
                + "}}";
    }

    private static final class Source extends SimpleJavaFileObject {
        private final String text;

        Source(String text) {
            super(URI.create("string:///" + className(text) + ".java"), Kind.SOURCE);
            this.text = text;
        }

        private static String className(String text) {
            var name = Pattern.compile("class (\\w+)").matcher(text);
            assertTrue(name.find(), () -> "no class in " + text);
            return name.group(1);
        }

        @Override
        public CharSequence getCharContent(boolean ignoreEncodingErrors) {
            return text;
        }
    }
}
