package shop;

import io.lettuce.core.cluster.ClusterClientOptions;
import io.lettuce.core.cluster.models.partitions.RedisClusterNode.NodeFlag;
import java.time.Duration;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.boot.autoconfigure.data.redis.LettuceClientOptionsBuilderCustomizer;
import org.springframework.cache.annotation.CacheEvict;
import org.springframework.cache.annotation.Cacheable;
import org.springframework.cache.annotation.EnableCaching;
import org.springframework.context.annotation.Bean;
import org.springframework.data.redis.core.StringRedisTemplate;
import org.springframework.stereotype.Service;

/** Caches prices with Spring's annotations, over Lettuce. */
@SpringBootApplication
@EnableCaching
public class SpringShop {
    public static void main(String[] args) throws Exception {
        Shop.serve(() -> SpringApplication.run(SpringShop.class, args).getBean(Shop.class));
    }

    @Bean
    LettuceClientOptionsBuilderCustomizer skipFailedNodes() {
        return options -> {
            if (options instanceof ClusterClientOptions.Builder cluster) {
                cluster.nodeFilter(node -> !node.is(NodeFlag.FAIL) && !node.is(NodeFlag.EVENTUAL_FAIL));
            }
        };
    }

    @Service
    static class Catalog implements Shop {
        private final StringRedisTemplate redis;
        private long price;

        Catalog(StringRedisTemplate redis) {
            this.redis = redis;
        }

        @Override
        @CacheEvict(cacheNames = "prices", allEntries = true)
        public void update(long price) {
            this.price = price;
        }

        @Override
        @Cacheable("prices")
        public long read(int item) {
            return price;
        }

        @Override
        public void push(long job) {
            redis.opsForList().rightPush(QUEUE, Long.toString(job));
        }

        @Override
        public Long take() {
            String job = redis.opsForList().leftPop(QUEUE, Duration.ofSeconds(1));
            return job == null ? null : Long.valueOf(job);
        }
    }
}
