// The ordinary load with franz-go. bench/loads/ordinary_load.py builds this program, and describes its options and output.
package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"log"
	"math/rand"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	members     = 4
	readyWithin = 60 * time.Second
	ackedWithin = 20 * time.Second
	readWithin  = 5 * time.Second
)

var (
	bootstrap  = flag.String("bootstrap", "", "addresses, separated by commas")
	authority  = flag.String("authority", "", "the certificate to trust; with it, connections use TLS")
	topic      = flag.String("topic", "", "the topic")
	partitions = flag.Int("partitions", 0, "how many the topic has")
	producers  = flag.Int("producers", 0, "each is a client of its own")
	groups     = flag.Int("groups", 0, "of four consumers each")
	rate       = flag.Int("rate", 0, "records a second; 0: each producer waits for its acknowledgement")
	size       = flag.Int("size", 0, "bytes of a value")
	linger     = flag.Int("linger", 0, "milliseconds")
	seconds    = flag.Float64("seconds", 0, "how long the producers send")

	ctx                          = context.Background()
	acked, failed, read, batches atomic.Int64
	firstError                   atomic.Pointer[error]
	// For each group and partition, whether a probe has come through.
	probed    sync.Map
	mutex     sync.Mutex
	latencies []float64
)

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func client(options ...kgo.Opt) *kgo.Client {
	options = append(options, kgo.SeedBrokers(strings.Split(*bootstrap, ",")...))
	if *authority != "" {
		pem, err := os.ReadFile(*authority)
		must(err)
		trusted := x509.NewCertPool()
		if !trusted.AppendCertsFromPEM(pem) {
			log.Fatalf("%s holds no certificate", *authority)
		}
		options = append(options, kgo.DialTLSConfig(&tls.Config{RootCAs: trusted}))
	}
	made, err := kgo.NewClient(options...)
	must(err)
	return made
}

func within(limit time.Duration, condition func() bool) bool {
	for deadline := time.Now().Add(limit); !condition(); time.Sleep(50 * time.Millisecond) {
		if time.Now().After(deadline) {
			return false
		}
	}
	return true
}

// arrived notes the latency of a record, whose value begins with the time at which it was due.
func arrived(record *kgo.Record) {
	late := time.Now().UnixNano() - int64(binary.BigEndian.Uint64(record.Value))
	mutex.Lock()
	defer mutex.Unlock()
	latencies = append(latencies, float64(late)/1e6)
}

func answered(_ *kgo.Record, err error) {
	if err == nil {
		acked.Add(1)
	} else {
		failed.Add(1)
		firstError.CompareAndSwap(nil, &err)
	}
}

type batchCounter struct{}

func (batchCounter) OnProduceBatchWritten(kgo.BrokerMetadata, string, int32, kgo.ProduceBatchMetrics) {
	batches.Add(1)
}

func consume(consumer *kgo.Client, group int) {
	for {
		fetches := consumer.PollFetches(ctx)
		if fetches.IsClientClosed() {
			return
		}
		fetches.EachError(func(_ string, _ int32, err error) { firstError.CompareAndSwap(nil, &err) })
		fetches.EachRecord(func(record *kgo.Record) {
			if len(record.Value) == 0 {
				probed.Store([2]int{group, int(record.Partition)}, true)
			} else {
				arrived(record)
				read.Add(1)
			}
		})
	}
}

// join returns the consumers when each has its share of the partitions.
func join() (consumers []*kgo.Client) {
	run := time.Now().UnixNano()
	shares := make([]atomic.Int64, *groups*members)
	for n := range shares {
		consumer := client(
			kgo.ConsumerGroup(fmt.Sprintf("ordinary-%d-%d", run, n%*groups)),
			kgo.ConsumeTopics(*topic),
			kgo.Balancers(kgo.RangeBalancer()),
			kgo.HeartbeatInterval(time.Second),
			kgo.FetchMaxWait(500*time.Millisecond),
			kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()),
			kgo.OnPartitionsAssigned(func(_ context.Context, _ *kgo.Client, assigned map[string][]int32) {
				shares[n].Store(int64(len(assigned[*topic])))
			}),
		)
		consumers = append(consumers, consumer)
		go consume(consumer, n%*groups)
	}
	for n := range shares {
		if !within(readyWithin, func() bool { return shares[n].Load() == int64(*partitions/members) }) {
			log.Fatal("the groups have not formed")
		}
	}
	return consumers
}

// probe writes empty records to the partitions until each group has read one from each.
func probe() {
	prober := client(kgo.DefaultProduceTopic(*topic), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	defer prober.Close()
	limit, cancel := context.WithTimeout(ctx, readyWithin)
	defer cancel()
	for {
		var probes []*kgo.Record
		for partition := range *partitions {
			for group := range *groups {
				if _, ok := probed.Load([2]int{group, partition}); !ok {
					probes = append(probes, &kgo.Record{Partition: int32(partition)})
					break
				}
			}
		}
		if probes == nil {
			return
		}
		must(prober.ProduceSync(limit, probes...).FirstErr())
		time.Sleep(200 * time.Millisecond)
	}
}

// produce sends the records of one producer. Their keys and moments are the same in each run.
func produce(limit context.Context, producer *kgo.Client, number int, begin time.Time, length time.Duration) {
	chance := rand.New(rand.NewSource(int64(number)))
	record := func(due time.Time) *kgo.Record {
		value := make([]byte, *size)
		binary.BigEndian.PutUint64(value, uint64(due.UnixNano()))
		return &kgo.Record{Key: fmt.Append(nil, chance.Int()), Value: value}
	}
	for *rate == 0 && time.Since(begin) < length {
		sent := record(time.Now())
		answered(sent, producer.ProduceSync(limit, sent).FirstErr())
		arrived(sent)
	}
	moments := make([]time.Duration, (int(*seconds*float64(*rate))+number) / *producers)
	for i := range moments {
		moments[i] = time.Duration(chance.Int63n(int64(length)))
	}
	slices.Sort(moments)
	var unanswered sync.WaitGroup
	for _, moment := range moments {
		due := begin.Add(moment)
		time.Sleep(time.Until(due))
		unanswered.Add(1)
		producer.Produce(limit, record(due), func(sent *kgo.Record, err error) {
			answered(sent, err)
			unanswered.Done()
		})
	}
	unanswered.Wait()
}

func each(clients []*kgo.Client, do func(int, *kgo.Client)) {
	var all sync.WaitGroup
	for number, one := range clients {
		all.Go(func() { do(number, one) })
	}
	all.Wait()
}

func main() {
	log.SetFlags(0)
	flag.Parse()
	if *bootstrap == "" || *size < 8 || *producers < 1 || *seconds <= 0 {
		log.Fatal("needs -bootstrap, -producers, -seconds and a -size of at least 8")
	}
	consumers := join()
	probe()
	senders := make([]*kgo.Client, *producers)
	for n := range senders {
		senders[n] = client(
			kgo.DefaultProduceTopic(*topic),
			kgo.ProducerLinger(time.Duration(*linger)*time.Millisecond),
			kgo.ProducerBatchCompression(kgo.NoCompression()),
			kgo.WithHooks(batchCounter{}),
		)
	}
	each(senders, func(n int, sender *kgo.Client) {
		must(sender.ProduceSync(ctx, &kgo.Record{Key: fmt.Append(nil, n)}).FirstErr())
	})
	fmt.Println("ready")
	input := bufio.NewReader(os.Stdin)
	_, err := input.ReadString('\n')
	must(err)

	batches.Store(0)
	begin, length := time.Now(), time.Duration(*seconds*float64(time.Second))
	limit, cancel := context.WithTimeout(ctx, length+ackedWithin)
	defer cancel()
	each(senders, func(n int, sender *kgo.Client) { produce(limit, sender, n, begin, length) })
	took := max(time.Since(begin), length)
	unread := func() int64 { return max(0, acked.Load()*int64(*groups)-read.Load()) }
	within(readWithin, func() bool { return unread() == 0 })

	result := map[string]any{
		"seconds": took.Seconds(), "acked": acked.Load(), "failed": failed.Load(), "unread": unread(),
		"batches": batches.Load(),
	}
	if err := firstError.Load(); err != nil {
		result["error"] = (*err).Error()
	}
	mutex.Lock()
	kept := slices.Sorted(slices.Values(latencies[len(latencies)/4:]))
	mutex.Unlock()
	if len(kept) > 0 {
		result["p50 ms"], result["p99 ms"] = kept[len(kept)/2], kept[len(kept)*99/100]
	}
	must(json.NewEncoder(os.Stdout).Encode(result))
	_, err = io.Copy(io.Discard, input)
	must(err)
	each(append(senders, consumers...), func(_ int, one *kgo.Client) { one.Close() })
}
