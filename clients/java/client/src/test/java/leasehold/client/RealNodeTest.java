package leasehold.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.UUID;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;

class RealNodeTest extends Scenarios {
    @RegisterExtension
    static final RealNode NODE = new RealNode();

    private final String namespace = UUID.randomUUID().toString();

    @Override
    Locks.Builder builder() {
        return NODE.builder().namespace(namespace);
    }

    @Override
    void forceRelease(String name, long token) throws Exception {
        NODE.forceRelease(namespace, name, token);
    }

    @Test
    void listFollowsLargePages() throws Exception {
        for (int batch = 0; batch < 20; batch++) {
            var names = IntStream.range(batch * 60, batch * 60 + 60).mapToObj(Integer::toString);
            alice.exclusive(names.toArray(String[]::new))
                    .metadata("m".repeat(1_000))
                    .acquire();
        }
        assertEquals(1_200, alice.list("").size());
    }

    @Test
    void deadlockWithOwnActorNamesReentrantLock() throws Exception {
        var request = alice.exclusive("a").actor("importer");
        request.acquire();
        var error = assertThrows(LockNotAcquiredException.class, request::acquire);
        assertTrue(error.getMessage().contains("reentrantLock"), error::getMessage);
    }
}
