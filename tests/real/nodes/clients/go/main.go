// This program runs client-go's informers with the in-cluster configuration. It prints who answered each list and
// watch, and the value of the annotation "news" once all informers have seen it. With DIAL set, it opens connections instead.
package main

import (
	"cmp"
	"fmt"
	"log"
	"net/http"
	"os"
	"path"
	"strings"
	"sync"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	clientv1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
)

func main() {
	if len(os.Args) > 1 {
		log.Fatal("this program takes no arguments")
	}
	config, err := rest.InClusterConfig()
	if err != nil {
		log.Fatal(err)
	}
	namespace := os.Getenv("NAMESPACE")
	if os.Getenv("DIAL") != "" {
		dialForever(config, namespace)
	}
	config.Wrap(func(next http.RoundTripper) http.RoundTripper { return readPrinter{next} })
	client := clientv1.NewForConfigOrDie(config).RESTClient()
	sources := map[runtime.Object]*cache.ListWatch{
		&corev1.ConfigMap{}:      cache.NewListWatchFromClient(client, "configmaps", namespace, fields.Everything()),
		&corev1.ServiceAccount{}: cache.NewListWatchFromClient(client, "serviceaccounts", namespace, fields.Everything()),
		&corev1.Pod{}:            cache.NewListWatchFromClient(client, "pods", namespace, fields.Everything()),
		&corev1.Namespace{}:      cache.NewListWatchFromClient(client, "namespaces", "", fields.Everything()),
	}
	news := newsPrinter{informers: len(sources), seenBy: map[string]map[runtime.Object]bool{}}
	for kind, source := range sources {
		_, informer := cache.NewInformerWithOptions(cache.InformerOptions{
			ListerWatcher: source,
			ObjectType:    kind,
			Handler: cache.ResourceEventHandlerFuncs{
				AddFunc:    func(object any) { news.see(kind, object) },
				UpdateFunc: func(_, object any) { news.see(kind, object) },
			},
		})
		go informer.Run(nil)
	}
	select {}
}

// readPrinter prints `read RESOURCE list|resume STATUS SOURCE` for each response.
type readPrinter struct{ next http.RoundTripper }

func (p readPrinter) RoundTrip(request *http.Request) (*http.Response, error) {
	response, err := p.next.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	kind := "list"
	if query := request.URL.Query(); query.Get("watch") == "true" && query.Get("sendInitialEvents") != "true" {
		kind = "resume"
	}
	source := cmp.Or(response.Header.Get("Weir-Answered-By"), "apiserver")
	if strings.HasPrefix(source, "mirror") {
		source = "mirror"
	}
	fmt.Println("read", path.Base(request.URL.Path), kind, response.StatusCode, source)
	return response, nil
}

// newsPrinter prints `added NEWS` when the last informer sees an object with that annotation.
type newsPrinter struct {
	informers int
	mutex     sync.Mutex
	seenBy    map[string]map[runtime.Object]bool
}

func (p *newsPrinter) see(kind runtime.Object, object any) {
	news := object.(metav1.Object).GetAnnotations()["news"]
	p.mutex.Lock()
	defer p.mutex.Unlock()
	if news == "" || p.seenBy[news][kind] {
		return
	}
	if p.seenBy[news] == nil {
		p.seenBy[news] = map[runtime.Object]bool{}
	}
	if p.seenBy[news][kind] = true; len(p.seenBy[news]) == p.informers {
		fmt.Println("added", news)
	}
}
