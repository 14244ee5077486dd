// A service that registers, watches its peers, calls `pay`, and drains on SIGTERM.
package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/signal"
	"sort"
	"strings"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	// How long open requests may take once the instance drains.
	deadline = 30 * time.Second
	// How long a drain waits for a registry that does not answer. An election takes less.
	outage = 10 * time.Second
	// After this much of that wait, the health check fails, so that callers leave anyway.
	unhealthyAfter = 2 * time.Second
	// No call asks a node to wait for more than 1 s, so one that takes this long is frozen.
	timeout = 3 * time.Second
)

var (
	nodes     = env("REGISTRY_ENDPOINTS", env("REGISTRY_URL", "http://127.0.0.1:8081"))
	endpoints = strings.Fields(strings.ReplaceAll(nodes, ",", " "))
	service   = env("SERVICE_NAME", "example")
	lastNode  atomic.Int32
	// It is nil until the instance drains.
	unhealthyAt atomic.Pointer[time.Time]
)

type instance struct{ ID, URL, Status, Version, RegRev string }

func env(name, fallback string) string {
	if value := os.Getenv(name); value != "" {
		return value
	}
	return fallback
}

func token() (string, error) {
	value := os.Getenv("REGISTRY_TOKEN")
	file := os.Getenv("REGISTRY_TOKEN_FILE")
	if value != "" || file == "" {
		return value, nil
	}
	text, err := os.ReadFile(file)
	for _, line := range strings.Split(string(text), "\n") {
		line, _, _ = strings.Cut(line, "#")
		if line = strings.TrimSpace(line); line != "" {
			return line, nil
		}
	}
	return "", err
}

// send reads the token and the CA for each call, because both can be rotated.
func send(method, target string, body []byte) (status int, text []byte, err error) {
	request, err := http.NewRequest(method, target, bytes.NewReader(body))
	if err != nil {
		return 0, nil, err
	}
	request.Header.Set("Content-Type", "application/json")
	secret, err := token()
	if err != nil {
		return 0, nil, err
	}
	if secret != "" {
		request.Header.Set("Authorization", "Bearer "+secret)
	}
	transport := &http.Transport{DisableKeepAlives: true, TLSHandshakeTimeout: timeout}
	if file := os.Getenv("REGISTRY_CA_FILE"); file != "" {
		pem, err := os.ReadFile(file)
		if err != nil {
			return 0, nil, err
		}
		transport.TLSClientConfig = &tls.Config{RootCAs: x509.NewCertPool()}
		transport.TLSClientConfig.RootCAs.AppendCertsFromPEM(pem)
	}
	defer transport.CloseIdleConnections()
	response, err := (&http.Client{Transport: transport, Timeout: timeout}).Do(request)
	if err != nil {
		return 0, nil, err
	}
	defer response.Body.Close()
	text, err = io.ReadAll(response.Body)
	return response.StatusCode, text, err
}

// call sends a call to the node that answered last, or else to the others, and decodes the response into result.
func call(method, path string, body []byte, result any) error {
	var failures []string
	first := int(lastNode.Load())
	for tried := range endpoints {
		node := (first + tried) % len(endpoints)
		status, text, err := send(method, strings.TrimRight(endpoints[node], "/")+path, body)
		switch {
		case err != nil:
			failures = append(failures, err.Error())
		case status < 300:
			lastNode.Store(int32(node))
			return json.Unmarshal(text, &result)
		case status < 500 && status != http.StatusTooManyRequests:
			return errors.New(string(text))
		default:
			failures = append(failures, endpoints[node]+": "+string(text))
		}
	}
	return errors.New(strings.Join(failures, "; "))
}

// ownAddress returns the address at which the balancers reach this host.
func ownAddress() (string, error) {
	if address := env("ADDRESS", "::"); !net.ParseIP(address).IsUnspecified() {
		return address, nil
	}
	if recorded := os.Getenv("FLUX_HOST_ADDRESS"); recorded != "" {
		return recorded, nil
	}
	for _, endpoint := range endpoints {
		node, err := url.Parse(endpoint)
		if err != nil {
			return "", err
		}
		// Connecting a UDP socket selects a route and sends nothing.
		if probe, err := net.Dial("udp4", node.Hostname()+":1"); err == nil {
			return probe.LocalAddr().(*net.UDPAddr).IP.String(), probe.Close()
		}
	}
	return "", errors.New("no IPv4 route to the registry; set FLUX_HOST_ADDRESS")
}

// registration keeps one instance registered. regRev limits each call to this registration.
type registration struct{ path, url, regRev string }

// renew sends a heartbeat, or registers if there is no lease.
func (r *registration) renew() error {
	if r.regRev != "" {
		err := call("POST", r.path+"/heartbeat?regRev="+r.regRev, nil, nil)
		if err == nil || !strings.Contains(err.Error(), "LEASE_LOST") {
			return err
		}
	}
	metadata := map[string]string{"flux-deadline": fmt.Sprintf("%.0fs", deadline.Seconds())}
	body, _ := json.Marshal(map[string]any{"service": service, "url": r.url, "ttlMs": 10_000, "metadata": metadata})
	var response struct{ Instance instance }
	if err := call("PUT", r.path, body, &response); err != nil {
		return err
	}
	r.regRev = response.Instance.RegRev
	fmt.Println("registered", r.url)
	return nil
}

// drain waits until every balancer has confirmed that it has no request, and returns the outcome.
func (r *registration) drain() string {
	answered := time.Now()
	end := answered.Add(deadline)
	forceAt := end
	for ; time.Now().Before(end) && time.Since(answered) < outage; time.Sleep(500 * time.Millisecond) {
		at := answered.Add(unhealthyAfter)
		unhealthyAt.Store(&at)
		var report struct {
			Outcome           string
			Unconfirmed, Lost []struct{ Name string }
		}
		err := r.renew()
		if err == nil {
			// With a longer deadlineMs, the call would block for the service's minDrain.
			path := fmt.Sprintf("%s/drain?regRev=%s&deadlineMs=500&force=%t", r.path, r.regRev, answered.After(forceAt))
			err = call("POST", path, nil, &report)
		}
		if err != nil {
			log.Println("drain failed:", err)
			continue
		}
		answered = time.Now()
		// A lost balancer may still send requests.
		if report.Outcome == "CONFIRMED" && len(report.Lost) == 0 {
			return "CONFIRMED"
		}
		// The waits for minReady and minDrain do not count against the deadline.
		if report.Outcome == "BUDGET_NOT_MET" || len(report.Unconfirmed) > 0 && report.Unconfirmed[0].Name == "minDrain" {
			end = answered.Add(deadline)
		}
	}
	return "not confirmed"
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
	instances := map[string]instance{}
	position := "&history=none"
	printed := ""
	for {
		// The history position lets a registry that was rolled back send a reset.
		var response struct {
			Updates []update
			History string
		}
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
			position = fmt.Sprintf("&clusterId=%s&since=%d&history=%s",
				update.Header.ClusterID, update.Header.Revision, url.QueryEscape(response.History))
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
	base := os.Getenv("PAY_URL")
	if base == "" {
		return nil, errors.New("PAY_URL is not set")
	}
	response, err := (&http.Client{Timeout: deadline}).Get(base + "/")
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

// handle responds to every path, including the balancers' check of /health.
func handle(w http.ResponseWriter, request *http.Request) {
	if at := unhealthyAt.Load(); request.URL.Path == "/health" && at != nil && time.Now().After(*at) {
		http.Error(w, "stopping", http.StatusServiceUnavailable)
	} else if request.URL.Path != "/pay" {
		fmt.Fprintln(w, "hello from Go")
	} else if body, err := callPay(); err != nil {
		http.Error(w, "cannot call pay: "+err.Error(), http.StatusBadGateway)
	} else {
		w.Write(body)
	}
}

func main() {
	running, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	host, err := ownAddress()
	check(err)
	listener, err := net.Listen("tcp", net.JoinHostPort(env("ADDRESS", host), env("PORT", "0")))
	check(err)
	server := http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		// A balancer that misses the drain must not reuse a connection that is about to close.
		if running.Err() != nil {
			w.Header().Set("Connection", "close")
		}
		handle(w, request)
	})}
	go server.Serve(listener)
	go watch()

	port := fmt.Sprint(listener.Addr().(*net.TCPAddr).Port)
	id := service + "-" + strings.ReplaceAll(host, ":", "-") + "-" + port
	r := registration{path: "/v1/instances/" + id, url: "http://" + net.JoinHostPort(host, port)}
	for running.Err() == nil {
		if err := r.renew(); err != nil {
			log.Println("registration failed:", err)
		}
		select {
		case <-running.Done():
		case <-time.After(3 * time.Second):
		}
	}

	if r.regRev != "" {
		fmt.Println("drain:", r.drain())
	}
	finishing, cancel := context.WithTimeout(context.Background(), deadline)
	defer cancel()
	if server.Shutdown(finishing) != nil {
		log.Println("requests are still open at the deadline")
	}
	if r.regRev != "" {
		if err := call("DELETE", r.path+"?regRev="+r.regRev, nil, nil); err != nil {
			log.Println("deregistration failed:", err)
		}
	}
}
