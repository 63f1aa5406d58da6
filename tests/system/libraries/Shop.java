package shop;

import java.io.PrintStream;
import java.util.ArrayList;
import java.util.List;
import java.util.Scanner;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;

/** The part that the Java applications share. application.rs describes the requests. */
interface Shop {
    int ITEMS = 30;
    String MODE = System.getenv("MODE");
    String QUEUE = System.getenv("QUEUE");

    void update(long price);

    long read(int item);

    void push(long job);

    /** Waits for a job. May return null. */
    Long take() throws InterruptedException;

    static void serve(Callable<Shop> start) throws Exception {
        PrintStream answers = System.out;
        System.setOut(System.err);
        Shop shop = start.call();
        BlockingQueue<Long> taken = new LinkedBlockingQueue<>();
        Executors.newSingleThreadScheduledExecutor()
                .scheduleWithFixedDelay(() -> shop.work(taken), 0, 50, TimeUnit.MILLISECONDS);
        Scanner requests = new Scanner(System.in);
        while (requests.hasNext()) {
            try {
                answers.println("ok " + shop.answer(requests.next(), requests.nextLong(), taken));
            } catch (RuntimeException error) {
                answers.println((error + ": " + error.getCause()).replaceAll("\\s+", " "));
            }
        }
        System.exit(0);
    }

    private void work(BlockingQueue<Long> taken) {
        try {
            Long job = take();
            if (job != null) {
                taken.add(job);
            }
        } catch (InterruptedException | RuntimeException error) {
            System.err.println(MODE + " worker: " + error);
        }
    }

    private List<Long> answer(String verb, long number, BlockingQueue<Long> taken) {
        List<Long> numbers = new ArrayList<>();
        switch (verb) {
            case "update" -> update(number);
            case "read" -> {
                for (int item = 0; item < ITEMS; item++) {
                    numbers.add(read(item));
                }
            }
            case "push" -> push(number);
            case "taken" -> taken.drainTo(numbers);
            default -> throw new IllegalArgumentException(verb);
        }
        return numbers;
    }
}
