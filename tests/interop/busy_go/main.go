// franz-go at its defaults: see tests/interop/clients/busy.py for what it does and prints.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func connect(options ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append(options, kgo.SeedBrokers(strings.Split(os.Args[1], ",")...))...)
	if err != nil {
		log.Fatal(err)
	}
	return client
}

func consume(topic string, group int) {
	client := connect(kgo.ConsumeTopics(topic), kgo.ConsumerGroup(fmt.Sprintf("%s-%d", topic, group)))
	for {
		fetches := client.PollFetches(context.Background())
		fetches.EachError(func(_ string, _ int32, err error) { fmt.Println("error", err) })
		fetches.EachRecord(func(record *kgo.Record) { fmt.Println("read", group, record.Partition, string(record.Value)) })
		time.Sleep(time.Duration(150+50*group) * time.Millisecond)
	}
}

func main() {
	topic := os.Args[2]
	for group := range 4 {
		go consume(topic, group)
	}
	producer := connect(kgo.RecordPartitioner(kgo.ManualPartitioner()))
	for number := 0; ; number++ {
		record := &kgo.Record{Topic: topic, Partition: int32(number % 3), Value: fmt.Append(nil, number)}
		producer.Produce(context.Background(), record, func(record *kgo.Record, err error) {
			if err != nil {
				fmt.Println("error", err)
			} else {
				fmt.Println("acked", record.Partition, string(record.Value))
			}
		})
		time.Sleep(20 * time.Millisecond)
	}
}
