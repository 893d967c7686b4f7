package leasehold.client;

import java.io.ByteArrayOutputStream;
import java.io.DataOutputStream;
import java.io.IOException;
import java.lang.invoke.MethodHandles;
import java.lang.reflect.Modifier;
import java.util.Arrays;
import java.util.function.Supplier;

/**
 * Creates an {@link AcquireFuture} whose {@code state()} counts as a read. That method returns a type of Java 19, which
 * source for Java 17 cannot name, so this class assembles the subclass:
 *
 * <pre>{@code
 * class AcquireFuture19 extends AcquireFuture {
 *     public State state() {
 *         deliver();
 *         return super.state();
 *     }
 * }
 * }</pre>
 */
final class AcquireFutures {
    private static final Supplier<AcquireFuture> FACTORY = createFactory();

    private AcquireFutures() {}

    static AcquireFuture create() {
        return FACTORY.get();
    }

    private static Supplier<AcquireFuture> createFactory() {
        if (Runtime.version().feature() < 19) {
            return AcquireFuture::new;
        }
        try {
            var constructor = MethodHandles.lookup().defineClass(assemble()).getDeclaredConstructor();
            return () -> {
                try {
                    return (AcquireFuture) constructor.newInstance();
                } catch (ReflectiveOperationException impossible) {
                    throw new AssertionError(impossible);
                }
            };
        } catch (IOException | ReflectiveOperationException | RuntimeException | Error cannotDefineClasses) {
            return AcquireFuture::new; // As in a native image. The future then completes at its first other read.
        }
    }

    /** Follows chapter 4 of the JVM specification. The comments give the indexes in the constant pool. */
    private static byte[] assemble() throws IOException {
        var bytes = new ByteArrayOutputStream();
        var out = new DataOutputStream(bytes);
        var parent = AcquireFuture.class.getName().replace('.', '/');
        write(out, 0xCAFE, 0xBABE, 0, 61, 17);
        var stateType = "()Ljava/util/concurrent/Future$State;";
        for (var text : new String[] {parent + "19", parent, "<init>", "deliver", "state", "()V", stateType, "Code"}) {
            out.writeByte(1); // 1 to 8
            out.writeUTF(text);
        }
        // 9 and 10 are the classes, 11 to 13 the names and types of the parent's methods, and 14 to 16 those methods.
        int[][] entries = {{7, 1}, {7, 2}, {12, 3, 6}, {12, 4, 6}, {12, 5, 7}, {10, 10, 11}, {10, 10, 12}, {10, 10, 13}
        };
        for (var entry : entries) {
            out.writeByte(entry[0]);
            write(out, Arrays.copyOfRange(entry, 1, entry.length));
        }
        write(out, Modifier.FINAL, 9, 10, 0, 0, 2);
        int loadThis = 0x2a, callParent = 0xb7, returnVoid = 0xb1, returnObject = 0xb0;
        writeMethod(out, 3, 6, loadThis, callParent, 0, 14, returnVoid);
        writeMethod(out, 5, 7, loadThis, callParent, 0, 15, loadThis, callParent, 0, 16, returnObject);
        write(out, 0);
        return bytes.toByteArray();
    }

    private static void writeMethod(DataOutputStream out, int name, int type, int... code) throws IOException {
        write(out, Modifier.PUBLIC, name, type, 1, 8, 0, code.length + 12, 1, 1, 0, code.length);
        for (int instruction : code) {
            out.writeByte(instruction);
        }
        write(out, 0, 0);
    }

    private static void write(DataOutputStream out, int... values) throws IOException {
        for (int value : values) {
            out.writeShort(value);
        }
    }
}
