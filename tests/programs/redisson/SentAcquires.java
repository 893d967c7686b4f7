import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;

import io.netty.channel.Channel;
import io.netty.channel.ChannelHandlerContext;
import io.netty.channel.ChannelOutboundHandlerAdapter;
import io.netty.channel.ChannelPromise;
import org.redisson.client.DefaultNettyHook;
import org.redisson.client.protocol.CommandData;
import org.redisson.client.protocol.CommandsData;

/** Counts the acquire scripts that Redisson writes to its connections, including resends. It does not change the traffic. */
final class SentAcquires extends DefaultNettyHook {
    private final Map<String, List<CommandData<?, ?>>> byOwner = new ConcurrentHashMap<>();

    /** Until {@link #finish}, the owner must only acquire. */
    void start(String owner) {
        byOwner.put(owner, new CopyOnWriteArrayList<>());
    }

    /** Returns how many of the owner's commands since {@link #start} may have raised its hold count. */
    int finish(String owner) {
        List<CommandData<?, ?>> commands = byOwner.remove(owner);
        // A resent batch reuses its command objects, and their reply applies to only one of the copies.
        return commands == null ? 0 : commands.size() - (int) commands.stream().distinct().filter(SentAcquires::hadNoEffect).count();
    }

    @Override
    public void afterChannelInitialization(Channel channel) {
        channel.pipeline().addLast(new ChannelOutboundHandlerAdapter() {
            @Override
            public void write(ChannelHandlerContext context, Object message, ChannelPromise promise) {
                if (message instanceof CommandsData batch) {
                    batch.getCommands().forEach(SentAcquires.this::record);
                } else if (message instanceof CommandData<?, ?> command) {
                    record(command);
                }
                context.write(message, promise);
            }
        });
    }

    private void record(CommandData<?, ?> command) {
        for (Object parameter : command.getParams()) {
            List<CommandData<?, ?>> commands = parameter instanceof String text ? byOwner.get(text) : null;
            if (commands != null) {
                commands.add(command);
            }
        }
    }

    /** A busy lock returns its TTL. The fenced lock returns it in a list, where -1 means success. */
    private static boolean hadNoEffect(CommandData<?, ?> command) {
        return command.getPromise().handle((reply, error) -> {
            if (error != null) {
                return String.valueOf(error.getMessage()).startsWith("NOSCRIPT");
            }
            return reply instanceof List<?> list ? !list.get(0).equals(-1L) : reply instanceof Long;
        }).getNow(false);
    }
}
