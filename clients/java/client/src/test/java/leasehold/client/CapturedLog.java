package leasehold.client;

import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.logging.Handler;
import java.util.logging.LogRecord;
import java.util.logging.Logger;

/** Collects the library's log messages that contain a given text. */
public final class CapturedLog extends Handler implements AutoCloseable {
    public final BlockingQueue<String> messages = new LinkedBlockingQueue<>();
    private final Logger logger = Logger.getLogger("leasehold");
    private final String text;

    public CapturedLog(String text) {
        this.text = text;
        logger.addHandler(this);
    }

    @Override
    public void publish(LogRecord entry) {
        if (entry.getMessage().contains(text)) {
            messages.add(entry.getMessage());
        }
    }

    @Override
    public void flush() {}

    @Override
    public void close() {
        logger.removeHandler(this);
    }
}
