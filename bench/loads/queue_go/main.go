// The workers of bench/queues.py. Each is a member of one share group, with a connection of its own. A worker accepts
// its jobs with its next fetch, as Kafka's clients do. It decodes no record, so it needs little CPU time.
//
// The program prints the jobs a second whose acceptance the broker has confirmed. It fails at any error, and if a job
// is accepted twice.
package main

import (
	"bufio"
	"crypto/rand"
	"encoding/base64"
	"encoding/binary"
	"flag"
	"fmt"
	"io"
	"log"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

var (
	address = flag.String("bootstrap", "", "the only broker")
	topic   = flag.String("topic", "", "a topic with one partition")
	group   = flag.String("group", "", "a new group that begins at the oldest record")
	workers = flag.Int("workers", 1, "the number of workers")
	take    = flag.Int("take", 1, "the most jobs in one fetch")
	backlog = flag.Int64("backlog", 0, "the number of jobs; the run ends before they are used up")
	seconds = flag.Float64("seconds", 2, "the measured time")

	confirmed atomic.Int64
	stopping  atomic.Bool
	seen      []atomic.Bool
)

const (
	accept, recordLimit = 1, 1
	patience            = 60 * time.Second
	warmUp              = 200 * time.Millisecond
)

type connection struct {
	net.Conn
	reader  *bufio.Reader
	out, in []byte
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func check(what string, code int16) {
	if code != 0 {
		log.Fatalf("%s: error %d", what, code)
	}
}

func dial() *connection {
	socket, err := net.Dial("tcp", *address)
	must(err)
	return &connection{Conn: socket, reader: bufio.NewReaderSize(socket, 1<<16)}
}

var formatter = kmsg.NewRequestFormatter(kmsg.FormatterClientID("bench"))

// call serves flexible versions, whose answers begin with a correlation id and an empty list of tags.
func (c *connection) call(request kmsg.Request, version int16) kmsg.Response {
	request.SetVersion(version)
	must(c.SetDeadline(time.Now().Add(patience)))
	c.out = formatter.AppendRequest(c.out[:0], request, 0)
	_, err := c.Write(c.out)
	must(err)
	var length [4]byte
	_, err = io.ReadFull(c.reader, length[:])
	must(err)
	size := int(binary.BigEndian.Uint32(length[:]))
	if size > cap(c.in) {
		c.in = make([]byte, size)
	}
	_, err = io.ReadFull(c.reader, c.in[:size])
	must(err)
	answer := request.ResponseKind()
	must(answer.ReadFrom(c.in[5:size]))
	return answer
}

// join returns the topic's id once the member has an assignment. The heartbeats go on until the program ends.
func join(member string) [16]byte {
	assigned := make(chan [16]byte, 1)
	go func() {
		c, pause, epoch := dial(), 100*time.Millisecond, int32(0)
		c.call(&kmsg.FindCoordinatorRequest{CoordinatorKeys: []string{*group}}, 4)
		for ; ; time.Sleep(pause) {
			beat := kmsg.ShareGroupHeartbeatRequest{GroupID: *group, MemberID: member, MemberEpoch: epoch}
			if epoch == 0 {
				beat.SubscribedTopicNames = []string{*topic}
			}
			answer := c.call(&beat, 1).(*kmsg.ShareGroupHeartbeatResponse)
			if answer.ErrorCode >= 14 && answer.ErrorCode <= 16 { // the coordinator is starting
				continue
			}
			check("heartbeat", answer.ErrorCode)
			epoch = answer.MemberEpoch
			if answer.Assignment != nil && len(answer.Assignment.TopicPartitions) > 0 && pause < time.Second {
				assigned <- answer.Assignment.TopicPartitions[0].TopicID
				pause = max(time.Second, time.Duration(answer.HeartbeatIntervalMillis)*time.Millisecond)
			}
		}
	}()
	select {
	case id := <-assigned:
		return id
	case <-time.After(patience):
		panic("a worker gets no assignment")
	}
}

func work(member string, id [16]byte) {
	c := dial()
	defer c.Close()
	request := kmsg.ShareFetchRequest{
		GroupID: group, MemberID: &member, MaxWaitMillis: 500, MinBytes: 1, MaxBytes: 1 << 20,
		MaxRecords: int32(*take), BatchSize: int32(*take),
		Topics: []kmsg.ShareFetchRequestTopic{{TopicID: id, Partitions: make([]kmsg.ShareFetchRequestTopicPartition, 1)}},
	}
	if *take < 100 { // less than a stored batch
		request.ShareAcquireMode = recordLimit
	}
	acks := &request.Topics[0].Partitions[0].AcknowledgementBatches
	for ; !stopping.Load(); request.ShareSessionEpoch++ {
		answer := c.call(&request, 2).(*kmsg.ShareFetchResponse)
		check("fetch", answer.ErrorCode)
		var partition kmsg.ShareFetchResponseTopicPartition
		if len(answer.Topics) > 0 && len(answer.Topics[0].Partitions) > 0 {
			partition = answer.Topics[0].Partitions[0]
		}
		check("partition", partition.ErrorCode)
		check("acknowledgement", partition.AcknowledgeErrorCode)
		for _, done := range *acks {
			for offset := done.FirstOffset; offset <= done.LastOffset; offset++ {
				if seen[offset].Swap(true) {
					log.Fatalf("job %d was accepted twice", offset)
				}
			}
			confirmed.Add(done.LastOffset - done.FirstOffset + 1)
		}
		*acks = (*acks)[:0]
		for _, jobs := range partition.AcquiredRecords {
			if len(partition.Records) == 0 {
				log.Fatal("jobs came without records")
			}
			*acks = append(*acks, kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch{
				FirstOffset: jobs.FirstOffset, LastOffset: jobs.LastOffset, AcknowledgeTypes: []int8{accept},
			})
		}
	}
}

// waitFor returns the time and the confirmed jobs, after the given time or once the given number of jobs is confirmed.
func waitFor(most time.Duration, jobs int64) (time.Time, int64) {
	for end := time.Now().Add(most); time.Now().Before(end) && confirmed.Load() < jobs; {
		time.Sleep(5 * time.Millisecond)
	}
	return time.Now(), confirmed.Load()
}

func main() {
	flag.Parse()
	seen = make([]atomic.Bool, *backlog)
	var joined, ended sync.WaitGroup
	joined.Add(*workers)
	for range *workers {
		ended.Go(func() {
			var random [16]byte
			rand.Read(random[:])
			member := base64.RawURLEncoding.EncodeToString(random[:])
			id := join(member)
			joined.Done()
			joined.Wait()
			work(member, id)
		})
	}
	joined.Wait()
	if _, jobs := waitFor(patience, 1); jobs == 0 {
		log.Fatal("no job was accepted")
	}
	began, before := waitFor(warmUp, *backlog/5)
	now, after := waitFor(time.Duration(*seconds*float64(time.Second)), *backlog*9/10)
	stopping.Store(true)
	ended.Wait()
	fmt.Println(float64(after-before) / now.Sub(began).Seconds())
}
