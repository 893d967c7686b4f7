package leasehold.client.internal.connection;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.HexFormat;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

class FramesTest {
    @ParameterizedTest
    @CsvSource({"125, 81fd", "126, 81fe007e", "65535, 81feffff", "65536, 81ff0000000000010000"})
    void lengthsUseTheShortestEncoding(int length, String head) {
        var frame = new Frame(Frame.TEXT, new byte[length]).encodeMasked();
        assertEquals(head, HexFormat.of().formatHex(frame, 0, frame.length - length - 4));
    }
}
