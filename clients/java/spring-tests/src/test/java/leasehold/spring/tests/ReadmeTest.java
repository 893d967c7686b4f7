package leasehold.spring.tests;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.StringWriter;
import java.lang.reflect.Method;
import java.net.URI;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.FutureTask;
import java.util.regex.Pattern;
import javax.tools.JavaFileObject;
import javax.tools.SimpleJavaFileObject;
import javax.tools.ToolProvider;
import leasehold.client.FakeLocks;
import leasehold.client.LockEvent;
import leasehold.client.Locks;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;

/** Compiles every Java example in this client's pages and docs/clients.md, and runs those that take a client. */
@Timeout(120)
class ReadmeTest {
    @Test
    void examplesCompileAndRun(@TempDir Path classes) throws Exception {
        var readme = Files.readString(Path.of("../README.md"))
                + Files.readString(Path.of("../SPRING.md"))
                + Files.readString(Path.of("../../../docs/clients.md"));
        var runnable = new ArrayList<String>();
        var blocks = Pattern.compile("```java\n(.*?)```", Pattern.DOTALL).matcher(readme);
        List<JavaFileObject> sources = new ArrayList<>();
        while (blocks.find()) {
            var text = blocks.group(1);
            if (!text.contains("class ") && !text.contains("var locks =")) {
                runnable.add("Lines" + sources.size());
            }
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

        assertFalse(runnable.isEmpty());
        try (var loader = new URLClassLoader(
                new URL[] {classes.toUri().toURL()}, getClass().getClassLoader())) {
            for (var name : runnable) {
                try (var fake = new FakeLocks()) {
                    var method = loader.loadClass(name).getDeclaredMethod("run", Locks.class);
                    method.setAccessible(true);
                    method.invoke(null, fake.locks());
                }
            }
            assertCloseEndsLeaderAndCandidate(loader.loadClass("Scheduler").getDeclaredMethod("campaign", Locks.class));
        }
    }

    private static void assertCloseEndsLeaderAndCandidate(Method campaign) throws Exception {
        campaign.setAccessible(true);
        var replicas = new ArrayList<FutureTask<Object>>();
        try (var fake = new FakeLocks();
                var locks = fake.locks();
                var watch = locks.watch("scheduler")) {
            var events = watch.iterator();
            for (var expected : List.of(LockEvent.Type.GRANTED, LockEvent.Type.QUEUED)) {
                var replica = new FutureTask<>(() -> campaign.invoke(null, locks));
                replicas.add(replica);
                new Thread(replica).start();
                assertEquals(expected, events.next().type());
            }
        }
        for (var replica : replicas) {
            replica.get();
        }
    }

    /** Wraps a snippet in a class and a method, so that it can be compiled. */
    private static String wrapInClass(String lines, int number) {
        var parameter = lines.contains("var locks =") ? "" : "Locks locks";
        return "import java.time.Duration; import java.util.concurrent.*; import java.util.concurrent.locks.Lock;"
                + " import leasehold.client.*;\n"
                + "class Lines" + number + " { static void run(" + parameter + ") throws InterruptedException {\n"
                + lines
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
