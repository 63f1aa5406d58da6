package shop;

import java.util.ArrayList;
import java.util.List;
import java.util.stream.Stream;
import org.redisson.Redisson;
import org.redisson.api.RMap;
import org.redisson.api.RedissonClient;
import org.redisson.api.options.LocalCachedMapOptions;
import org.redisson.api.options.LocalCachedMapOptions.ReconnectionStrategy;
import org.redisson.config.Config;

/** Keeps prices in Redisson's local caches. A second client changes them. */
public class RedissonShop implements Shop {
    /** Each map has a channel for invalidations, so several maps involve all nodes. */
    private static final int MAPS = 10;

    private final RedissonClient reader = connect();
    private final RedissonClient writer = connect();
    private final List<RMap<String, Long>> cached = maps(reader);
    private final List<RMap<String, Long>> written = maps(writer);

    public static void main(String[] args) throws Exception {
        Shop.serve(RedissonShop::new);
    }

    private static RedissonClient connect() {
        String[] nodes = Stream.of(System.getenv("NODES").split(","))
                .map("redis://"::concat)
                .toArray(String[]::new);
        Config config = new Config();
        if (MODE.equals("sentinel")) {
            config.useSentinelServers().setMasterName("mymaster").addSentinelAddress(nodes);
        } else if (MODE.equals("cluster")) {
            config.useClusterServers().addNodeAddress(nodes);
        } else {
            config.useSingleServer().setAddress(nodes[0]);
        }
        return Redisson.create(config);
    }

    private static List<RMap<String, Long>> maps(RedissonClient client) {
        List<RMap<String, Long>> maps = new ArrayList<>();
        for (int number = 0; number < MAPS; number++) {
            var options = LocalCachedMapOptions.<String, Long>name(MODE + ":prices:" + number);
            maps.add(client.getLocalCachedMap(options.reconnectionStrategy(ReconnectionStrategy.CLEAR)));
        }
        return maps;
    }

    @Override
    public void update(long price) {
        written.forEach(map -> map.fastPut("price", price));
    }

    @Override
    public long read(int item) {
        return cached.get(item % MAPS).getOrDefault("price", 0L);
    }

    @Override
    public void push(long job) {
        writer.getBlockingQueue(QUEUE).add(job);
    }

    @Override
    public Long take() throws InterruptedException {
        return reader.<Long>getBlockingQueue(QUEUE).take();
    }
}
