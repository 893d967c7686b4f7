package leasehold.client.internal.connection;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.io.ByteArrayInputStream;
import java.net.ProtocolException;
import java.util.HexFormat;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

class FramesTest {
    private static FrameReader reader(String hex) {
        return new FrameReader(new ByteArrayInputStream(HexFormat.of().parseHex(hex.replace(" ", ""))));
    }

    @ParameterizedTest
    @ValueSource(
            strings = {
                "8180", // masked
                "c100", // compressed
                "8000", // continuation without an initial fragment
                "0100 8100", // new message inside a fragmented one
                "0900", // fragmented ping
                "897e007e", // oversized ping
                "817f0000000000200001",
                "817fffffffffffffffff",
                "010100 807f0000000000200000"
            })
    void invalidFramesAreRejected(String hex) {
        assertThrows(ProtocolException.class, reader(hex)::next);
    }

    @ParameterizedTest
    @CsvSource({"125, 81fd", "126, 81fe007e", "65535, 81feffff", "65536, 81ff0000000000010000"})
    void lengthsUseTheShortestEncoding(int length, String head) {
        var frame = new Frame(Frame.TEXT, new byte[length]).encodeMasked();
        assertEquals(head, HexFormat.of().formatHex(frame, 0, frame.length - length - 4));
    }
}
