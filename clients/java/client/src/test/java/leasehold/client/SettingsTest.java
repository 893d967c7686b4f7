package leasehold.client;

import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.time.Duration;
import java.util.Map;
import leasehold.client.internal.connection.AccessToken;
import leasehold.client.internal.hold.Settings;
import org.junit.jupiter.api.Test;

class SettingsTest {
    @Test
    void invalidSettingsAreRejected() {
        assertThrows(IllegalArgumentException.class, new Locks.Builder(Map.of("LEASEHOLD_HTTP", ","))::build);
        assertThrows(IllegalArgumentException.class, new Locks.Builder(Map.of()).nodes("::1")::build);
        assertThrows(IllegalArgumentException.class, () -> Locks.builder().ttl(Duration.ofMillis(99)));
    }

    @Test
    void tokenWithRemotePlaintextAddressIsRejected() {
        var environment = Map.of("LEASEHOLD_TOKEN", "lht_1");
        assertThrows(IllegalArgumentException.class, new Locks.Builder(environment).nodes("10.0.0.1")::build);
        new Locks.Builder(environment).nodes("localhost", "https://10.0.0.1").build();
    }

    @Test
    void fencingTokenInEnvironmentIsNotAnAccessToken() {
        assertSame(AccessToken.NONE, Settings.readToken(Map.of("LEASEHOLD_TOKEN", "17")));
    }
}
