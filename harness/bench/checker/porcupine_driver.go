// Drives Porcupine for the benchmarks. It is compiled as one of Porcupine's tests, which hold its models and parsers.
package porcupine

import (
	"bufio"
	"encoding/json"
	"fmt"
	"math"
	"os"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"
)

// Each task is a line with a model, a tab and a path. Each result is a line with the verdict and the nanoseconds.
func TestTelegraftTiming(t *testing.T) {
	tasks, err := os.ReadFile(os.Getenv("TELEGRAFT_TASKS"))
	if err != nil {
		t.Skip("no tasks")
	}
	file, err := os.Create(os.Getenv("TELEGRAFT_ANSWERS"))
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	answers := bufio.NewWriter(file)
	defer answers.Flush()
	for _, task := range strings.Split(strings.TrimSpace(string(tasks)), "\n") {
		kind, path, _ := strings.Cut(task, "\t")
		var model Model
		var events []Event
		switch kind {
		case "cas-register":
			model, events = etcdModel, parseJepsenLog(path)
		case "kv":
			model, events = kvModel, parseKvLog(path)
		case "kv-whole":
			model, events = kvNoPartitionModel, parseKvLog(path)
		default:
			t.Fatal("unknown kind " + kind)
		}
		runtime.GC()
		began := time.Now()
		ok := CheckEvents(model, events)
		took := time.Since(began)
		line, _ := json.Marshal(map[string]interface{}{"valid": ok, "ns": took.Nanoseconds()})
		fmt.Fprintln(answers, string(line))
	}
}

const telegraftTimeout = 60 * time.Second

// With the arguments "check FILE...", the test program is a command that checks histories of registers.
func TestMain(m *testing.M) {
	if len(os.Args) > 2 && os.Args[1] == "check" {
		os.Exit(telegraftCheckFiles(os.Args[2:]))
	}
	os.Exit(m.Run())
}

// Checks the files on all cores, prints their verdicts, and returns the exit code.
func telegraftCheckFiles(paths []string) int {
	results := make([]CheckResult, len(paths))
	cores := make(chan struct{}, runtime.GOMAXPROCS(0))
	var running sync.WaitGroup
	for i, path := range paths {
		cores <- struct{}{}
		running.Add(1)
		go func(i int, path string) {
			defer running.Done()
			if strings.HasSuffix(path, ".log") {
				results[i] = CheckEventsTimeout(etcdModel, parseJepsenLog(path), telegraftTimeout)
			} else {
				results[i] = CheckOperationsTimeout(telegraftRegisters, telegraftRead(path), telegraftTimeout)
			}
			<-cores
		}(i, path)
	}
	running.Wait()

	verdicts := map[CheckResult]string{Ok: "valid", Illegal: "invalid", Unknown: "unknown"}
	code := 0
	for i, result := range results {
		fmt.Printf("%s: %s\n", paths[i], verdicts[result])
		if result == Illegal {
			code = 1
		} else if result == Unknown && code == 0 {
			code = 3
		}
	}
	return code
}

type telegraftRecord struct {
	Time    int64          `json:"time"`
	Process int            `json:"process"`
	Type    string         `json:"type"`
	F       string         `json:"f"`
	Value   [2]interface{} `json:"value"` // the key, and null, a number or a pair of numbers
}

type telegraftCall struct {
	f        string
	key      int
	expected int // by a cas
	value    int // read or written
	isLost   bool
}

const telegraftNull = -1

func telegraftParse(record telegraftRecord) *telegraftCall {
	call := &telegraftCall{f: record.F, key: int(record.Value[0].(float64)), value: telegraftNull}
	switch value := record.Value[1].(type) {
	case float64:
		call.value = int(value)
	case []interface{}:
		call.expected = int(value[0].(float64))
		call.value = int(value[1].(float64))
	}
	return call
}

// Reads JSON Lines in which every call has a completion. Failed calls and lost reads have no effect, and are dropped.
func telegraftRead(path string) []Operation {
	file, err := os.Open(path)
	if err != nil {
		panic(err)
	}
	defer file.Close()

	var operations []Operation
	invoked := map[int]telegraftRecord{}
	for decoder := json.NewDecoder(bufio.NewReader(file)); decoder.More(); {
		var record telegraftRecord
		if err := decoder.Decode(&record); err != nil {
			panic(err)
		}
		request := invoked[record.Process]
		switch {
		case record.Type == "invoke":
			invoked[record.Process] = record
		case record.Type == "ok":
			call := telegraftParse(record)
			operations = append(operations, Operation{Input: call, Call: request.Time, Return: record.Time})
		case record.Type == "info" && record.F != "read":
			call := telegraftParse(request)
			call.isLost = true
			operations = append(operations, Operation{Input: call, Call: request.Time, Return: math.MaxInt64})
		}
	}
	return operations
}

var telegraftRegisters = Model{
	Partition: func(operations []Operation) [][]Operation {
		byKey := map[int][]Operation{}
		for _, operation := range operations {
			key := operation.Input.(*telegraftCall).key
			byKey[key] = append(byKey[key], operation)
		}
		var partitions [][]Operation
		for _, partition := range byKey {
			partitions = append(partitions, partition)
		}
		return partitions
	},
	Init: func() interface{} { return telegraftNull },
	Step: func(state, input, output interface{}) (bool, interface{}) {
		call := input.(*telegraftCall)
		switch {
		case call.f == "read":
			return state.(int) == call.value, state
		case call.f == "write" || state.(int) == call.expected:
			return true, call.value
		default:
			return call.isLost, state
		}
	},
}
