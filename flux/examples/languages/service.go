// A service that registers, watches its peers, calls `pay`, and drains on SIGTERM.
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"sort"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

const service = "example"

var (
	endpoints = strings.Split(env("REGISTRY_ENDPOINTS", "http://127.0.0.1:8081"), ",")
	lastNode  atomic.Int32
	// No call asks a node to wait for more than 1 s, so one that takes this long is frozen.
	registry = http.Client{Timeout: 3 * time.Second}
)

type instance struct{ ID, URL, Status, Version, RegRev string }

func env(name, fallback string) string {
	if value := os.Getenv(name); value != "" {
		return value
	}
	return fallback
}

// call sends a call to the node that answered last, or else to the others, and decodes the response into result.
func call(method, path string, body []byte, result any) (failure error) {
	first := int(lastNode.Load())
	for tried := range endpoints {
		node := (first + tried) % len(endpoints)
		request, err := http.NewRequest(method, endpoints[node]+path, bytes.NewReader(body))
		if err != nil {
			return err
		}
		request.Header.Set("Content-Type", "application/json")
		if token := os.Getenv("REGISTRY_TOKEN"); token != "" {
			request.Header.Set("Authorization", "Bearer "+token)
		}
		response, err := registry.Do(request)
		if err != nil {
			failure = err
			continue
		}
		text, err := io.ReadAll(response.Body)
		response.Body.Close()
		switch {
		case err != nil:
			failure = err
		case response.StatusCode < 300:
			lastNode.Store(int32(node))
			return json.Unmarshal(text, &result)
		case response.StatusCode < 500:
			return errors.New(string(text))
		default:
			failure = errors.New(string(text))
		}
	}
	return failure
}

// registration keeps one instance registered.
type registration struct {
	renewing  sync.Mutex
	path, url string
	regRev    atomic.Value
}

func (r *registration) register() error {
	body, _ := json.Marshal(map[string]any{"service": service, "url": r.url, "ttlMs": 10_000})
	var response struct{ Instance instance }
	if err := call("PUT", r.path, body, &response); err != nil {
		return err
	}
	r.regRev.Store(response.Instance.RegRev)
	fmt.Println("registered", r.url)
	return nil
}

// fenced returns the path of an action that affects only this registration.
func (r *registration) fenced(action string) string {
	return fmt.Sprintf("%s%s?regRev=%s", r.path, action, r.regRev.Load())
}

func (r *registration) sendHeartbeats(running context.Context) {
	for range time.Tick(3 * time.Second) {
		r.renewing.Lock()
		err := call("POST", r.fenced("/heartbeat"), nil, nil)
		if err != nil && strings.Contains(err.Error(), "LEASE_LOST") && running.Err() == nil {
			err = r.register()
		}
		if err != nil {
			log.Println("heartbeat failed:", err)
		}
		r.renewing.Unlock()
	}
}

// drain waits until no balancer has a request. It ignores minReady after 30 s.
func (r *registration) drain() (outcome string, err error) {
	var response struct{ Outcome string }
	for second := 0; second < 60 && err == nil && response.Outcome != "CONFIRMED"; second++ {
		path := fmt.Sprintf("%s&deadlineMs=1000&force=%t", r.fenced("/drain"), second >= 30)
		err = call("POST", path, nil, &response)
	}
	return response.Outcome, err
}

type update struct {
	Header struct {
		ClusterID string
		Revision  uint64 `json:",string"` // omitted while it is 0
	}
	Reset struct {
		First     bool
		Instances []instance
	}
	Events struct {
		Events []struct {
			Kind     string
			Instance instance
		}
	}
}

type settings struct {
	Traffic map[string]int
	Deploy  *struct {
		Phase, OldVersion string
		StopFirst         bool
	}
}

// allows leaves out a version that is on trial, on standby or rolled back.
func (s settings) allows(version string) bool {
	if d := s.Deploy; d != nil && d.Phase != "FINISHING" && !d.StopFirst {
		return version == d.OldVersion
	}
	return len(s.Traffic) == 0 || s.Traffic[version] > 0
}

// watch prints the URLs of the instances to call, after each change.
func watch() {
	instances, position, printed := map[string]instance{}, "", ""
	for {
		var response struct{ Updates []update }
		var current struct{ Settings settings }
		err := call("GET", "/v1/watch?wait=1s&service="+service+position, nil, &response)
		if err == nil {
			err = call("GET", "/v1/services/"+service+"/settings", nil, &current)
		}
		if err != nil {
			log.Println("watch failed:", err)
			time.Sleep(time.Second)
			continue
		}
		for _, update := range response.Updates {
			if update.Reset.First {
				instances = map[string]instance{}
			}
			for _, one := range update.Reset.Instances {
				instances[one.ID] = one
			}
			for _, event := range update.Events.Events {
				instances[event.Instance.ID] = event.Instance
				if event.Kind != "PUT" {
					delete(instances, event.Instance.ID)
				}
			}
			position = fmt.Sprintf("&clusterId=%s&since=%d", update.Header.ClusterID, update.Header.Revision)
		}
		if up := callable(instances, current.Settings); up != printed {
			fmt.Println("up:", up)
			printed = up
		}
	}
}

func callable(instances map[string]instance, s settings) string {
	var up []string
	for _, one := range instances {
		if one.Status == "UP" && s.allows(one.Version) {
			up = append(up, one.URL)
		}
	}
	sort.Strings(up)
	return strings.Join(up, " ")
}

// callPay calls `pay` through this host's balancer, which picks an instance and retries.
func callPay() ([]byte, error) {
	url := os.Getenv("PAY_URL")
	if url == "" {
		return nil, errors.New("PAY_URL is not set")
	}
	response, err := (&http.Client{Timeout: 10 * time.Second}).Get(url + "/")
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode >= 300 {
		return nil, errors.New(response.Status)
	}
	return io.ReadAll(response.Body)
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	running, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	listener, err := net.Listen("tcp", env("ADDRESS", "127.0.0.1")+":0")
	check(err)
	// The server responds to every path, including the balancers' check of /health.
	http.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "hello from Go") })
	http.HandleFunc("/pay", func(w http.ResponseWriter, _ *http.Request) {
		if body, err := callPay(); err != nil {
			http.Error(w, "cannot call pay: "+err.Error(), http.StatusBadGateway)
		} else {
			w.Write(body)
		}
	})
	go http.Serve(listener, nil)
	address := listener.Addr().String()
	r := &registration{path: "/v1/instances/go-" + strings.ReplaceAll(address, ":", "-"), url: "http://" + address}
	check(r.register())
	go r.sendHeartbeats(running)
	go watch()

	<-running.Done()
	outcome, err := r.drain()
	check(err)
	fmt.Println("drain:", outcome)
	check(listener.Close())
	r.renewing.Lock() // no heartbeat may follow the deregistration
	check(call("DELETE", r.fenced(""), nil, nil))
}
